//! The arguments of `host file`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::values::{duration, service_name};

#[derive(Debug, Subcommand)]
pub(crate) enum FileCommand {
    /// Store a file of up to 5 GiB
    Put {
        #[command(flatten)]
        file: FileId,
        /// The file to read, or - for standard input
        path: PathBuf,
        /// Its media type [default: from its extension]
        #[arg(long = "type", value_name = "TYPE")]
        media_type: Option<String>,
    },
    /// Download a file
    Get {
        #[command(flatten)]
        file: FileId,
        /// The file to write [default: standard output]
        path: Option<PathBuf>,
    },
    /// List the files of a service
    List {
        /// Name of the service
        #[arg(value_parser = service_name)]
        service: String,
        /// Only those of this entity
        #[arg(long, value_name = "TAG")]
        owner: Option<String>,
    },
    /// Delete a file
    Remove(FileId),
    /// Print a signed URL at which anybody can download a file
    Url {
        #[command(flatten)]
        file: FileId,
        /// How long the URL is valid, up to 7 days
        #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1h")]
        expires: Duration,
    },
}

#[derive(Args, Debug)]
pub(crate) struct FileId {
    /// Name of the service
    #[arg(value_parser = service_name)]
    pub(crate) service: String,
    /// Id of the file; the entity of its {tag} owns it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) id: String,
}
