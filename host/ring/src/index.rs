//! Positions on the ring: ring sizes, partition ids and each partition's hash range.
//!
//! See `hash.rs` for key hashing and `ring.rs` for partition ownership.

use std::fmt;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::{HASH_BYTES, KeyHash};

/// The number of ring generations that partition ids distinguish. At most two are in use at once.
pub const GENERATIONS: u8 = 16;
/// The number of low bits in a partition id that hold the position. The ring generation is stored
/// above them.
const NUMBER_BITS: u32 = 12;

/// Why a ring size, a partition id or a hash id was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The number of partitions is not allowed.
    #[error(
        "ring size {found} is not a power of two from {} to {}; choose 64 if unsure",
        RingSize::MIN,
        RingSize::MAX
    )]
    RingSize {
        /// The rejected ring size.
        found: u32,
    },
    /// The partition does not exist.
    #[error(
        "partition {found} is not on a ring of {ring_size} partitions; the last partition is {}",
        ring_size.get() - 1
    )]
    Partition {
        /// The rejected partition number.
        found: u32,
        /// The size of the ring.
        ring_size: RingSize,
    },
    /// The hash id is not known to this build.
    #[error("hash id {found:?} is unknown; this build knows v1, etf-sha1 and slots")]
    HashId {
        /// The unknown hash id.
        found: String,
    },
}

/// The number of partitions of a ring: a power of two.
///
/// It also carries the ring's *generation*, which each resize increments. Partitions of different
/// generations have different ids even if the rings have the same size, so a request for one ring
/// never runs against the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingSize {
    partitions: u16,
    generation: u8,
}

impl RingSize {
    /// The smallest ring size.
    pub const MIN: u32 = 8;
    /// The largest ring size.
    pub const MAX: u32 = 4096;

    /// Creates a ring size from a partition count.
    ///
    /// # Errors
    /// Fails unless the count is a power of two from [`RingSize::MIN`] to [`RingSize::MAX`].
    pub fn new(partitions: u32) -> Result<RingSize, IndexError> {
        let refused = IndexError::RingSize { found: partitions };
        if !partitions.is_power_of_two() || !(Self::MIN..=Self::MAX).contains(&partitions) {
            return Err(refused);
        }
        let partitions = u16::try_from(partitions).map_err(|_| refused)?;
        Ok(RingSize {
            partitions,
            generation: 0,
        })
    }

    /// The size of the ring after a resize to `partitions`, with the generation incremented. The
    /// generation wraps after 16 resizes; by then the rows of the reused generation have been
    /// deleted.
    ///
    /// # Errors
    /// See [`RingSize::new`].
    pub fn next_generation(self, partitions: u32) -> Result<RingSize, IndexError> {
        RingSize::of_generation(partitions, self.generation + 1)
    }

    /// Creates a ring size with the given generation (the number of resizes), which is taken modulo
    /// 16.
    ///
    /// # Errors
    /// See [`RingSize::new`].
    pub fn of_generation(partitions: u32, generation: u8) -> Result<RingSize, IndexError> {
        let generation = generation % GENERATIONS;
        Ok(RingSize {
            generation,
            ..RingSize::new(partitions)?
        })
    }

    /// The number of times that the ring has been resized, modulo 16.
    #[must_use]
    pub fn generation(self) -> u8 {
        self.generation
    }

    /// The number of partitions.
    #[must_use]
    pub fn get(self) -> u16 {
        self.partitions
    }

    /// All partitions, in ring order.
    pub fn partitions(self) -> impl ExactSizeIterator<Item = PartitionId> {
        (0..self.partitions).map(move |number| self.at(number))
    }

    /// The partition at position `number`, modulo the ring size.
    #[must_use]
    pub fn at(self, number: u16) -> PartitionId {
        // The size is a power of two, so masking is equivalent to modulo.
        let number = number & (self.partitions - 1);
        PartitionId(u16::from(self.generation) << NUMBER_BITS | number)
    }

    /// Whether `partition` exists on this ring.
    #[must_use]
    pub fn contains(self, partition: PartitionId) -> bool {
        self.at(partition.number()) == partition
    }

    /// Validates a partition number from user input.
    ///
    /// # Errors
    /// Fails if the number is not below the ring size.
    pub fn partition(self, number: u32) -> Result<PartitionId, IndexError> {
        u16::try_from(number)
            .ok()
            .filter(|&number| number < self.partitions)
            .map(|number| self.at(number))
            .ok_or(IndexError::Partition {
                found: number,
                ring_size: self,
            })
    }

    /// The partition `steps` further along the ring, wrapping at its end.
    #[must_use]
    pub fn after(self, partition: PartitionId, steps: u16) -> PartitionId {
        // The ring size is a power of two and divides 2^16, so a wrapping addition gives the
        // correct position.
        self.at(partition.number().wrapping_add(steps))
    }

    /// The partition `steps` positions before `partition`, wrapping at the start of the ring. In
    /// the preference list that starts at the returned partition, `partition` has the index
    /// `steps`.
    #[must_use]
    pub fn before(self, partition: PartitionId, steps: u16) -> PartitionId {
        self.at(partition.number().wrapping_sub(steps))
    }

    /// The partition that holds the first replica of a key: the one at the next boundary after the
    /// key's hash.
    ///
    /// This is riak's rule (`chash:successors`): with `inc = 2^160 / N` it is
    /// `(hash / inc + 1) mod N`.
    #[must_use]
    pub fn first_replica(self, hash: &KeyHash) -> PartitionId {
        self.range_of(hash.prefix())
    }

    /// The partition that holds the first replica of every key whose hash starts with `prefix`.
    #[must_use]
    pub fn range_of(self, prefix: u64) -> PartitionId {
        let segment = prefix >> self.segment_bits();
        // `segment` has at most 12 bits. The mask does not change it, and only shows that the
        // conversion cannot fail.
        let segment = u16::try_from(segment & 0xffff).unwrap_or_default();
        self.at(segment.wrapping_add(1))
    }

    /// The inclusive range of hash prefixes for the keys whose first replica is on `partition`.
    ///
    /// The range never wraps around. Each partition gets the segment of the hash space just before
    /// its own position, so partition 0 gets the last segment.
    #[must_use]
    pub fn hash_range(self, partition: PartitionId) -> (u64, u64) {
        let segment = u64::from(self.after(partition, self.partitions - 1).number());
        let first = segment << self.segment_bits();
        let width_less_one = (1 << self.segment_bits()) - 1;
        (first, first | width_less_one)
    }

    /// The partition's 160-bit index, `partition * 2^160 / N`, as riak_core prints it.
    #[must_use]
    pub fn index_decimal(self, partition: PartitionId) -> String {
        let mut digits = Vec::new();
        let mut number = self.index(partition);
        // Repeatedly divide the number by ten until it is zero, using long division from the most
        // significant byte.
        while digits.is_empty() || number.iter().any(|&byte| byte != 0) {
            let mut rest = 0_u16;
            for byte in &mut number {
                let part = (rest << 8) | u16::from(*byte);
                *byte = u8::try_from(part / 10).unwrap_or_default();
                rest = part % 10;
            }
            digits.push(u32::from(rest));
        }
        let digits = digits.into_iter().rev();
        digits
            .filter_map(|digit| char::from_digit(digit, 10))
            .collect()
    }

    /// The partition's 160-bit index as 40 hexadecimal digits.
    #[must_use]
    pub fn index_hex(self, partition: PartitionId) -> String {
        KeyHash(self.index(partition)).to_string()
    }

    /// The partition's 160-bit index as big-endian bytes.
    fn index(self, partition: PartitionId) -> [u8; HASH_BYTES] {
        // The ring size is 2^k with k at most 12, so only the top 16 bits of the index, partition *
        // 2^(160-k), can be non-zero.
        let top = self.after(partition, 0).number() << (u16::BITS - self.partitions.ilog2());
        let mut index = [0; HASH_BYTES];
        [index[0], index[1]] = top.to_be_bytes();
        index
    }

    /// The number of low bits in a 64-bit hash prefix that do not affect which range it falls into.
    fn segment_bits(self) -> u32 {
        u64::BITS - self.partitions.ilog2()
    }
}

impl TryFrom<u32> for RingSize {
    type Error = IndexError;

    fn try_from(partitions: u32) -> Result<RingSize, IndexError> {
        RingSize::new(partitions)
    }
}

impl From<RingSize> for u32 {
    fn from(size: RingSize) -> u32 {
        size.partitions.into()
    }
}

impl fmt::Display for RingSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.partitions.fmt(f)
    }
}

/// Serializes the partition count. Binary formats also store the generation, in the upper 16 bits.
impl Serialize for RingSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let generation = match serializer.is_human_readable() {
            true => 0,
            false => u32::from(self.generation) << u16::BITS,
        };
        serializer.serialize_u32(generation | u32::from(self.partitions))
    }
}

impl<'de> Deserialize<'de> for RingSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RingSize, D::Error> {
        let both = u32::deserialize(deserializer)?;
        let size = RingSize::new(both & u32::from(u16::MAX)).map_err(D::Error::custom)?;
        match u8::try_from(both >> u16::BITS) {
            Ok(generation) if generation < GENERATIONS => Ok(RingSize { generation, ..size }),
            _ => Err(D::Error::custom(format!(
                "{both} is not a valid encoded ring size"
            ))),
        }
    }
}

/// A partition id: the position on the ring in the low bits, and the ring's generation above it.
///
/// Users give only the position, which is ambiguous without a ring: convert it with
/// [`RingSize::partition`]. Check stored or received ids with [`RingSize::contains`] before use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(u16);

impl PartitionId {
    /// The partition with that [`id`](PartitionId::id). It need not exist on any ring.
    #[must_use]
    pub const fn from_id(id: u16) -> PartitionId {
        PartitionId(id)
    }

    /// The full id, which includes the ring generation. It differs from every id in the previous
    /// and next generations.
    #[must_use]
    pub const fn id(self) -> u16 {
        self.0
    }

    /// The generation of the ring that this partition belongs to, modulo 16.
    #[must_use]
    pub fn generation(self) -> u8 {
        let [upper, _] = self.0.to_be_bytes();
        upper >> (NUMBER_BITS - u8::BITS)
    }

    /// The position on the ring: the partition number that users see.
    #[must_use]
    pub fn number(self) -> u16 {
        self.0 & ((1 << NUMBER_BITS) - 1)
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

/// Serializes only the position in human-readable formats, and the full id in binary formats.
impl Serialize for PartitionId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let id = match serializer.is_human_readable() {
            true => self.number(),
            false => self.0,
        };
        serializer.serialize_u16(id)
    }
}

/// A partition id can be deserialized only from binary formats, because human-readable formats omit
/// the ring generation.
impl<'de> Deserialize<'de> for PartitionId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PartitionId, D::Error> {
        match deserializer.is_human_readable() {
            true => Err(D::Error::custom(
                "cannot decode a partition id from a human-readable format, which omits the ring \
                 generation",
            )),
            false => u16::deserialize(deserializer).map(PartitionId),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(partitions: u32) -> RingSize {
        RingSize::new(partitions).unwrap()
    }

    #[test]
    fn ring_size_must_be_a_power_of_two_within_the_allowed_range() {
        for allowed in [8, 16, 64, 1024, 4096] {
            assert_eq!(u32::from(size(allowed)), allowed);
        }
        for refused in [0, 1, 4, 12, 63, 8192, 65_536, u32::MAX] {
            assert_eq!(
                RingSize::new(refused),
                Err(IndexError::RingSize { found: refused })
            );
        }
        assert_eq!(
            RingSize::new(12).unwrap_err().to_string(),
            "ring size 12 is not a power of two from 8 to 4096; choose 64 if unsure"
        );
    }

    #[test]
    fn partition_ids_differ_between_ring_generations() {
        let first = size(16);
        let second = first.next_generation(32).unwrap();
        let third = second.next_generation(16).unwrap();
        assert_ne!(first, third);
        for (a, b) in [(first, second), (second, third), (first, third)] {
            assert!(a.partitions().all(|partition| !b.contains(partition)));
            assert!(b.partitions().all(|partition| !a.contains(partition)));
        }
        let partition = third.partition(15).unwrap();
        assert_eq!(
            (partition.number(), partition.to_string()),
            (15, "15".into())
        );
        assert_eq!(third.after(partition, 1), third.at(0));
        assert_eq!(
            third.hash_range(partition),
            first.hash_range(PartitionId(15))
        );
        assert_eq!(third.index_hex(partition), first.index_hex(PartitionId(15)));
        let round = (0..GENERATIONS).try_fold(first, |size, _| size.next_generation(16));
        assert_eq!(round, Ok(first));
    }

    #[test]
    fn binary_encoding_keeps_the_ring_generation() {
        let config = bincode::config::standard();
        let second = size(16).next_generation(32).unwrap();
        let both = (second, second.at(31));
        let bytes = bincode::serde::encode_to_vec(both, config).unwrap();
        let (read, _): ((RingSize, PartitionId), usize) =
            bincode::serde::decode_from_slice(&bytes, config).unwrap();
        assert_eq!(read, both);
        let first = bincode::serde::encode_to_vec(size(16), config).unwrap();
        let number = bincode::serde::encode_to_vec(16_u32, config).unwrap();
        assert_eq!(first, number, "generation 0 must encode as the plain size");
        let bad = bincode::serde::encode_to_vec(16 << 16 | 32_u32, config).unwrap();
        let read: Result<(RingSize, usize), _> = bincode::serde::decode_from_slice(&bad, config);
        assert!(read.is_err());
    }

    #[test]
    fn partition_id_cannot_be_deserialized_from_a_human_readable_format() {
        use serde::de::IntoDeserializer;
        use serde::de::value::{Error, U16Deserializer};
        let position: U16Deserializer<Error> = 31_u16.into_deserializer();
        let error = PartitionId::deserialize(position).unwrap_err();
        assert!(error.to_string().contains("omits the ring"), "{error}");
        let partition = size(16).next_generation(32).unwrap().at(31);
        assert_eq!(PartitionId::from_id(partition.id()), partition);
    }

    #[test]
    fn out_of_range_partition_numbers_are_rejected() {
        assert_eq!(size(64).partition(63), Ok(PartitionId(63)));
        for refused in [64, 65_536, u32::MAX] {
            assert!(size(64).partition(refused).is_err(), "{refused}");
        }
        assert_eq!(
            size(64).partition(64).unwrap_err().to_string(),
            "partition 64 is not on a ring of 64 partitions; the last partition is 63"
        );
    }

    #[test]
    fn first_replica_is_the_partition_at_the_next_boundary_after_the_hash() {
        let hash = |prefix: u64| {
            let mut bytes = [0xff; HASH_BYTES];
            bytes[..8].copy_from_slice(&prefix.to_be_bytes());
            KeyHash(bytes)
        };
        let table = [
            // Columns: hash prefix, ring size, expected partition.
            (0, 8, 1),
            (u64::MAX >> 3, 8, 1),
            ((u64::MAX >> 3) + 1, 8, 2),
            (u64::MAX, 8, 0),
            (u64::MAX, 4096, 0),
            (0, 4096, 1),
        ];
        for (prefix, partitions, expected) in table {
            let found = size(partitions).first_replica(&hash(prefix));
            assert_eq!(found, PartitionId(expected), "{prefix:x} of {partitions}");
        }
    }

    #[test]
    fn partition_ranges_cover_the_hash_space_without_gaps_and_match_key_placement() {
        for partitions in [8, 64, 4096] {
            let size = size(partitions);
            let mut ranges: Vec<_> = size.partitions().map(|p| (size.hash_range(p), p)).collect();
            ranges.sort();
            let mut next = Some(0);
            for ((first, last), partition) in ranges {
                assert_eq!(Some(first), next);
                next = last.checked_add(1);
                for prefix in [first, last] {
                    let mut bytes = [0; HASH_BYTES];
                    bytes[..8].copy_from_slice(&prefix.to_be_bytes());
                    assert_eq!(size.first_replica(&KeyHash(bytes)), partition);
                }
            }
            assert_eq!(next, None, "the last range ends at the top");
        }
    }

    #[test]
    fn stepping_between_partitions_wraps_around_the_ring() {
        let size = size(16);
        let table = [(15, 1, 0), (0, 15, 15), (3, 16, 3), (3, u16::MAX, 2)];
        for (from, steps, to) in table {
            assert_eq!(size.after(PartitionId(from), steps), PartitionId(to));
        }
    }

    #[test]
    fn partition_indices_are_formatted_as_in_riak_core() {
        let table = [
            (64, 0, "0"),
            (64, 1, "22835963083295358096932575511191922182123945984"),
            (64, 28, "639406966332270026714112114313373821099470487552"),
            (64, 50, "1141798154164767904846628775559596109106197299200"),
            (8, 1, "182687704666362864775460604089535377456991567872"),
            (8, 2, "365375409332725729550921208179070754913983135744"),
        ];
        for (partitions, partition, index) in table {
            assert_eq!(
                size(partitions).index_decimal(PartitionId(partition)),
                index
            );
        }
        assert_eq!(
            size(4096).index_hex(PartitionId(4095)),
            "fff0000000000000000000000000000000000000"
        );
    }
}
