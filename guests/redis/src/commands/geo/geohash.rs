//! Points on the earth as 52-bit scores, and the ranges of scores that cover an area.

use std::ops::Range;

use crate::number;

/// The bits of each coordinate in a score.
const STEPS_MAX: u32 = 26;
const LONGITUDE_MAX: f64 = 180.0;
/// The limit of the Web Mercator projection.
const LATITUDE_MAX: f64 = 85.051_128_78;
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
const HALF_EQUATOR_M: f64 = 20_037_726.37;

#[derive(Clone, Copy, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

/// An area around a point, with its sizes in meters.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// A cell of the grid that has `2^steps` columns and rows.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Cell {
    column: i64,
    row: i64,
    steps: u32,
}

impl Point {
    pub(super) fn is_valid(self) -> bool {
        self.longitude.abs() <= LONGITUDE_MAX && self.latitude.abs() <= LATITUDE_MAX
    }

    pub(super) fn score(self) -> f64 {
        Cell::of(self, STEPS_MAX, LATITUDE_MAX).bits() as f64
    }

    /// The center of the cell that a score names.
    pub(super) fn from_score(score: f64) -> Self {
        let bits = number::truncated(score);
        let every_other = |bits: i64| (0..32).fold(0, |all, at| all | (bits >> (2 * at) & 1) << at);
        let cell = Cell {
            column: every_other(bits >> 1),
            row: every_other(bits),
            steps: STEPS_MAX,
        };
        let (low, high) = (cell.corner(0), cell.corner(1));
        Self {
            longitude: ((low.longitude + high.longitude) / 2.0)
                .clamp(-LONGITUDE_MAX, LONGITUDE_MAX),
            latitude: ((low.latitude + high.latitude) / 2.0).clamp(-LATITUDE_MAX, LATITUDE_MAX),
        }
    }

    /// The standard geohash, which spans all latitudes. The 11th character is always `0`.
    pub(super) fn geohash(self) -> Vec<u8> {
        const ALPHABET: &[u8] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = Cell::of(self, STEPS_MAX, 90.0).bits();
        let digits = (1..=10).map(|at| number::magnitude(bits >> (52 - 5 * at) & 0x1f));
        digits.chain([0]).filter_map(|digit| ALPHABET.get(digit).copied()).collect()
    }

    /// The distance in meters along a great circle.
    pub(super) fn distance(self, other: Self) -> f64 {
        let (from, to) = (self.latitude.to_radians(), other.latitude.to_radians());
        let v = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if v == 0.0 {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let u = ((to - from) / 2.0).sin();
        2.0 * EARTH_RADIUS_M * (u * u + from.cos() * to.cos() * v * v).sqrt().asin()
    }
}

impl Cell {
    fn of(point: Point, steps: u32, latitude_max: f64) -> Self {
        let index = |degrees: f64, max: f64| {
            number::truncated((degrees + max) / (2.0 * max) * f64::from(1 << steps))
        };
        Self {
            column: index(point.longitude, LONGITUDE_MAX),
            row: index(point.latitude, latitude_max),
            steps,
        }
    }

    /// The column and the row, interleaved.
    fn bits(self) -> i64 {
        let spread =
            |index: i64| (0..=STEPS_MAX).fold(0, |all, at| all | (index >> at & 1) << (2 * at));
        spread(self.column) << 1 | spread(self.row)
    }

    /// The south-western corner for 0, and the north-eastern one for 1.
    fn corner(self, side: i64) -> Point {
        let degrees = |index: i64, max: f64| {
            -max + (index + side) as f64 / f64::from(1 << self.steps) * (2.0 * max)
        };
        Point {
            longitude: degrees(self.column, LONGITUDE_MAX),
            latitude: degrees(self.row, LATITUDE_MAX),
        }
    }

    fn neighbor(self, east: i64, north: i64) -> Self {
        let wrapped = |index: i64| index.rem_euclid(1 << self.steps);
        Self {
            column: wrapped(self.column + east),
            row: wrapped(self.row + north),
            ..self
        }
    }

    fn scores(self) -> Range<f64> {
        let score = |bits: i64| (bits << (2 * (STEPS_MAX - self.steps))) as f64;
        score(self.bits())..score(self.bits() + 1)
    }
}

impl Shape {
    /// The distance of `point` from `center`, if it lies within the shape.
    pub(super) fn reaches(self, center: Point, point: Point) -> Option<f64> {
        let corner = Point {
            longitude: center.longitude,
            ..point
        };
        match self {
            Self::Circle { radius } => {
                Some(center.distance(point)).filter(|distance| *distance <= radius)
            }
            Self::Box { width, height } => {
                let is_inside = corner.distance(center) <= height / 2.0
                    && point.distance(corner) <= width / 2.0;
                is_inside.then(|| center.distance(point))
            }
        }
    }

    /// The scores of up to nine cells that cover the shape. They have Redis's size and order, which
    /// decide the order of unsorted results.
    pub(super) fn cover(self, center: Point) -> Vec<Range<f64>> {
        const AROUND: [(i64, i64); 9] = [
            (0, 0),
            (0, 1),
            (0, -1),
            (1, 0),
            (-1, 0),
            (1, 1),
            (-1, 1),
            (1, -1),
            (-1, -1),
        ];
        let (across, along, radius) = match self {
            Self::Circle { radius } => (radius, radius, radius),
            Self::Box { width, height } => {
                (width / 2.0, height / 2.0, (width / 2.0).hypot(height / 2.0))
            }
        };
        let north = (along / EARTH_RADIUS_M).to_degrees();
        let east = (across / EARTH_RADIUS_M / (center.latitude.abs() + north).to_radians().cos())
            .to_degrees();
        let bound = |side: f64| Point {
            longitude: center.longitude + side * east,
            latitude: center.latitude + side * north,
        };
        let (low, high) = (bound(-1.0), bound(1.0));

        let mut cell = Cell::of(center, steps_for(radius, center.latitude), LATITUDE_MAX);
        let is_too_small = cell.neighbor(0, 1).corner(1).latitude < high.latitude
            || cell.neighbor(0, -1).corner(0).latitude > low.latitude
            || cell.neighbor(1, 0).corner(1).longitude < high.longitude
            || cell.neighbor(-1, 0).corner(0).longitude > low.longitude;
        if is_too_small && cell.steps > 1 {
            cell = Cell::of(center, cell.steps - 1, LATITUDE_MAX);
        }
        let (min, max) = (cell.corner(0), cell.corner(1));
        let is_needless = |(east, north): (i64, i64)| {
            north < 0 && min.latitude < low.latitude
                || north > 0 && max.latitude > high.latitude
                || east < 0 && min.longitude < low.longitude
                || east > 0 && max.longitude > high.longitude
        };
        let mut cells = Vec::new();
        for step in AROUND.into_iter().filter(|step| cell.steps < 2 || !is_needless(*step)) {
            let next = if step == (0, 0) {
                cell
            } else {
                cell.neighbor(step.0, step.1)
            };
            if !cells.contains(&next) {
                cells.push(next);
            }
        }
        cells.into_iter().map(Cell::scores).collect()
    }
}

/// The finest grid whose cells are still larger than `radius`. Cells narrow towards the poles.
fn steps_for(radius: f64, latitude: f64) -> u32 {
    if radius == 0.0 {
        return STEPS_MAX;
    }
    let doublings = (0..32)
        .find(|times| radius * f64::from(1_u32 << times) >= HALF_EQUATOR_M)
        .unwrap_or(32_u32);
    let coarser = 1 + u32::from(latitude.abs() > 66.0) + u32::from(latitude.abs() > 80.0);
    doublings.saturating_sub(coarser).clamp(1, STEPS_MAX)
}
