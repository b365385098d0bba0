//! Geospatial indexes: sorted sets whose scores are positions.

mod geohash;
mod search;

use guest_sdk::prelude::*;

use self::geohash::Point;
use super::each;
use super::zset::{self, SortedSet};
use crate::number::{self, NOT_A_FLOAT};
use crate::options::Options;
use crate::table::{self, Definition, read, write};

const MEMBERS: &str = "key [member ...]";
const STORES: &[&str] = &["STORE", "STOREDIST"];

pub(super) const COMMANDS: &[Definition] = &[
    write("GEOADD", -5, geoadd).doc(
        "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
        "Add positions",
    ),
    read("GEOPOS", -2, |c| describe(c, coordinates)).doc(MEMBERS, "Get the positions of members"),
    read("GEOHASH", -2, |c| {
        describe(c, |point| point.geohash().into())
    })
    .doc(MEMBERS, "Get the geohashes of members"),
    read("GEODIST", -4, geodist).doc(
        "key member1 member2 [M | KM | FT | MI]",
        "Get the distance between two members",
    ),
    read("GEOSEARCH", -7, search::search).doc(
        "key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius unit | BYBOX \
         width height unit [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] \
         [WITHHASH]",
        "Find the members within a circle or a box",
    ),
    write("GEOSEARCHSTORE", -8, search::search_and_store).keys(1, 2, 1).doc(
        "destination source FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS \
         radius unit | BYBOX width height unit [ASC | DESC] [COUNT count [ANY]] [STOREDIST]",
        "Store the members within a circle or a box",
    ),
    write("GEORADIUS", -6, search::around_point).unlisted_keys_with(STORES).doc(
        "key longitude latitude radius unit [option ...] [STORE key | STOREDIST key]",
        "Find the members around a position",
    ),
    read("GEORADIUS_RO", -6, search::around_point).doc(
        "key longitude latitude radius unit [option ...]",
        "Like GEORADIUS, without STORE",
    ),
    write("GEORADIUSBYMEMBER", -5, search::around_member).unlisted_keys_with(STORES).doc(
        "key member radius unit [option ...] [STORE key | STOREDIST key]",
        "Find the members around a member",
    ),
    read("GEORADIUSBYMEMBER_RO", -5, search::around_member).doc(
        "key member radius unit [option ...]",
        "Like GEORADIUSBYMEMBER, without STORE",
    ),
];

fn point(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
    let [longitude, latitude] =
        [longitude, latitude].map(|word| number::float(word).ok_or(NOT_A_FLOAT));
    let (longitude, latitude) = (longitude?, latitude?);
    let point = Some(Point {
        longitude,
        latitude,
    })
    .filter(|point| point.is_valid());
    point.ok_or_else(|| {
        format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into()
    })
}

/// The number of meters in a unit.
fn unit(word: &[u8]) -> Result<f64> {
    match word.to_ascii_lowercase().as_slice() {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err("unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

fn coordinates(point: Point) -> Reply {
    Reply::array([point.longitude, point.latitude])
}

fn distance(length: f64) -> Reply {
    format!("{length:.4}").into()
}

fn geoadd(command: &Command) -> Result<Reply> {
    let (mut options, mut conditions) = (Options::new(command, 2), 0);
    while let Some(bit) = options.choice(&[("NX", 1), ("XX", 2), ("CH", 0)]) {
        conditions |= bit;
    }
    let ((places, []), 0..3) = (options.rest().as_chunks(), conditions) else {
        return Err(Error::syntax());
    };
    let scores = places
        .iter()
        .map(|[longitude, latitude, _]| Ok(point(longitude, latitude)?.score().to_string()));
    let scores = scores.collect::<Result<Vec<_>>>()?;
    let mut words =
        Vec::from_iter(command.rest(0).iter().copied().take(command.words() - 3 * places.len()));
    words.extend(
        scores.iter().zip(places).flat_map(|(score, [.., member])| [score.as_bytes(), member]),
    );
    zset::zadd(&table::with_words(command, &words)?, false)
}

fn describe(command: &Command, describe: fn(Point) -> Reply) -> Result<Reply> {
    let mut set = SortedSet::open(command, command.bytes(1)?)?;
    each(command.rest(2), |member| {
        Ok(set.score(member)?.map(Point::from_score).map(describe))
    })
}

fn geodist(command: &Command) -> Result<Reply> {
    let unit = match command.rest(4) {
        [] => 1.0,
        [word] => unit(word)?,
        _ => return Err(Error::syntax()),
    };
    let mut set = SortedSet::open(command, command.bytes(1)?)?;
    let scores = set.score(command.bytes(2)?)?.zip(set.score(command.bytes(3)?)?);
    Ok(scores
        .map(|(a, b)| distance(Point::from_score(a).distance(Point::from_score(b)) / unit))
        .into())
}
