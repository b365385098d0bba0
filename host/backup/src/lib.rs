//! Online backup and restore, to a directory or S3.
