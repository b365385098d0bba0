//! GEOSEARCH and the GEORADIUS commands.

use guest_sdk::prelude::*;

use super::geohash::{Point, Shape};
use super::{coordinates, distance, point, unit};
use crate::commands::zset::{Scored, SortedSet};
use crate::nested::KeyGuard;
use crate::number;
use crate::options::Options;
use crate::storage::Direction;

/// A shape, and the number of meters in the unit of the reply.
type Area = (Shape, f64);

#[derive(Default)]
struct Search<'a> {
    center: Option<Point>,
    area: Option<Area>,
    order: Option<Direction>,
    count: Option<usize>,
    takes_any: bool,
    with_distance: bool,
    with_hash: bool,
    with_coordinates: bool,
    destination: Option<&'a [u8]>,
    stores_distance: bool,
}

pub(super) fn around_point(command: &Command) -> Result<Reply> {
    let set = SortedSet::open(command, command.bytes(1)?)?;
    let center = Some(point(command.bytes(2)?, command.bytes(3)?)?);
    let area = Some(circle(command.bytes(4)?, command.bytes(5)?)?);
    Search {
        center,
        area,
        ..Search::default()
    }
    .run(command, set, 6)
}

pub(super) fn around_member(command: &Command) -> Result<Reply> {
    let mut set = SortedSet::open(command, command.bytes(1)?)?;
    let center = Some(position(&mut set, command.bytes(2)?)?);
    let area = (set.len() > 0).then(|| circle(command.bytes(3)?, command.bytes(4)?)).transpose()?;
    Search {
        center,
        area,
        ..Search::default()
    }
    .run(command, set, 5)
}

pub(super) fn search(command: &Command) -> Result<Reply> {
    Search::default().run(command, SortedSet::open(command, command.bytes(1)?)?, 2)
}

pub(super) fn search_and_store(command: &Command) -> Result<Reply> {
    let search = Search {
        destination: command.get(1),
        ..Search::default()
    };
    search.run(command, SortedSet::open(command, command.bytes(2)?)?, 3)
}

/// The position of a member. In an empty set, where a search finds nothing, any member will do.
fn position(set: &mut SortedSet, member: &[u8]) -> Result<Point> {
    let found = set.score(member)?.map(Point::from_score).or((set.len() == 0).then(Point::default));
    found.ok_or_else(|| "could not decode requested zset member".into())
}

fn circle(radius: &[u8], unit_name: &[u8]) -> Result<Area> {
    let radius = number::float(radius).ok_or("need numeric radius")?;
    if radius < 0.0 {
        return Err("radius cannot be negative".into());
    }
    unit(unit_name).map(|unit| {
        (
            Shape::Circle {
                radius: radius * unit,
            },
            unit,
        )
    })
}

fn rectangle(width: &[u8], height: &[u8], unit_name: &[u8]) -> Result<Area> {
    let width = number::float(width).ok_or("need numeric width")?;
    let height = number::float(height).ok_or("need numeric height")?;
    if width.min(height) < 0.0 {
        return Err("height or width cannot be negative".into());
    }
    unit(unit_name).map(|unit| {
        (
            Shape::Box {
                width: width * unit,
                height: height * unit,
            },
            unit,
        )
    })
}

impl<'a> Search<'a> {
    /// Parses the options from `position` on, and replies with the result.
    fn run(mut self, command: &Command<'a>, mut set: SortedSet, position: usize) -> Result<Reply> {
        self.parse(command, &mut set, Options::new(command, position))?;
        self.check(command)?;
        let found = self.find(&mut set)?;
        let Some(destination) = self.destination else {
            return Ok(Reply::array(
                found.into_iter().map(|found| self.describe(found)),
            ));
        };
        KeyGuard::new(command)?.check(destination)?;
        let members = found.into_iter().map(|(scored, distance)| match self.stores_distance {
            true => Scored {
                score: distance,
                ..scored
            },
            false => scored,
        });
        let event = if command.name() == "GEOSEARCHSTORE" {
            "geosearchstore"
        } else {
            "georadiusstore"
        };
        SortedSet::store(command, destination, &Vec::from_iter(members), event)
    }

    fn parse(
        &mut self,
        command: &Command,
        set: &mut SortedSet,
        mut options: Options<'a>,
    ) -> Result<()> {
        let is_search = command.name().starts_with("GEOSEARCH");
        let may_store = !is_search && !command.name().ends_with("_RO");
        // Each of the two pairs of alternatives may be repeated, but not mixed.
        let (mut from_member, mut by_radius) = (None, None);
        let chooses =
            |choice: &mut Option<bool>, this| is_search && choice.replace(this) != Some(!this);
        while options.remain() {
            let mut is_valid = true;
            if options.flag("WITHDIST") {
                self.with_distance = true;
            } else if options.flag("WITHHASH") {
                self.with_hash = true;
            } else if options.flag("WITHCOORD") {
                self.with_coordinates = true;
            } else if options.flag("ANY") {
                self.takes_any = true;
            } else if let Some(order) =
                options.choice(&[("ASC", Direction::Forward), ("DESC", Direction::Backward)])
            {
                self.order = Some(order);
            } else if let Some(count) = options.value("COUNT") {
                number::integer(count)?;
                self.count = Some(number::count(count, 1, "COUNT must be > 0")?);
            } else if may_store && let Some(key) = options.value("STORE") {
                (self.destination, self.stores_distance) = (Some(key), false);
            } else if may_store && let Some(key) = options.value("STOREDIST") {
                (self.destination, self.stores_distance) = (Some(key), true);
            } else if command.name() == "GEOSEARCHSTORE" && options.flag("STOREDIST") {
                self.stores_distance = true;
            } else if let Some(member) = options.value("FROMMEMBER") {
                is_valid = chooses(&mut from_member, true);
                self.center = is_valid.then(|| position(set, member)).transpose()?;
            } else if let Some([longitude, latitude]) = options.values("FROMLONLAT", 2) {
                is_valid = chooses(&mut from_member, false);
                self.center = is_valid.then(|| point(longitude, latitude)).transpose()?;
            } else if let Some([radius, unit]) = options.values("BYRADIUS", 2) {
                is_valid = chooses(&mut by_radius, true);
                self.area = is_valid.then(|| circle(radius, unit)).transpose()?;
            } else if let Some([width, height, unit]) = options.values("BYBOX", 3) {
                is_valid = chooses(&mut by_radius, false);
                self.area = is_valid.then(|| rectangle(width, height, unit)).transpose()?;
            } else {
                is_valid = false;
            }
            if !is_valid {
                return Err(Error::syntax());
            }
        }
        Ok(())
    }

    fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_coordinates
    }

    fn check(&self, command: &Command) -> Result<()> {
        let (name, is_search) = (command.name(), command.name().starts_with("GEOSEARCH"));
        let problem = if self.destination.is_some() && self.has_details() {
            let what = if is_search {
                name
            } else {
                "STORE option in GEORADIUS"
            };
            format!("{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
        } else if self.center.is_none() {
            format!("exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}")
        } else if is_search && self.area.is_none() {
            format!("exactly one of BYRADIUS and BYBOX can be specified for {name}")
        } else if self.takes_any && self.count.is_none() {
            "the ANY argument requires COUNT argument".to_owned()
        } else {
            return Ok(());
        };
        Err(problem.into())
    }

    /// The members within the area, with their distances.
    fn find(&self, set: &mut SortedSet) -> Result<Vec<(Scored, f64)>> {
        const STEP: usize = 256;
        let (Some(center), Some((shape, unit))) = (self.center, self.area) else {
            return Ok(Vec::new());
        };
        let (count, mut found) = (self.count.unwrap_or(usize::MAX), Vec::new());
        let enough = if self.takes_any { count } else { usize::MAX };
        for scores in shape.cover(center) {
            let (mut next, end) = (
                set.count_below(scores.start, &[])?,
                set.count_below(scores.end, &[])?,
            );
            while next < end && found.len() < enough {
                let members =
                    set.range(next..end.min(next + STEP), Direction::Forward)?.into_iter();
                found.extend(members.filter_map(|scored| {
                    let distance = shape.reaches(center, Point::from_score(scored.score))?;
                    Some((scored, distance / unit))
                }));
                next += STEP;
            }
        }
        found.truncate(enough);
        let nearest = (self.count.is_some() && !self.takes_any).then_some(Direction::Forward);
        match self.order.or(nearest) {
            Some(Direction::Forward) => found.sort_by(|a, b| a.1.total_cmp(&b.1)),
            Some(Direction::Backward) => found.sort_by(|a, b| b.1.total_cmp(&a.1)),
            None => {}
        }
        found.truncate(count);
        Ok(found)
    }

    fn describe(&self, (Scored { member, score }, length): (Scored, f64)) -> Reply {
        if !self.has_details() {
            return member.into();
        }
        let details = [
            Some(member.into()),
            self.with_distance.then(|| distance(length)),
            self.with_hash.then(|| Reply::int(number::truncated(score))),
            self.with_coordinates.then(|| coordinates(Point::from_score(score))),
        ];
        Reply::array(details.into_iter().flatten())
    }
}
