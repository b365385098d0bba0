//! Redis's data types in one keyspace, as a strong service.
