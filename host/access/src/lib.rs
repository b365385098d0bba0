//! Access control: credentials, logins and permissions.
