//! `host quota`: lists and changes what each service may use of each node.

use bytesize::ByteSize;
use clap::{ArgGroup, Subcommand};
use vnode_api::quotas::{QuotaChange, Quotas, ServiceQuota};

use super::output::Session;
use super::report::Exit;
use super::rollout::long_timeout_client;
use super::service_args::name;
use super::table::{Table, optional, size};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the quota of each service
    List,
    /// Change limits of a service's quota; each applies to every node separately, and 0 removes it
    #[command(group = ArgGroup::new("limit").required(true).multiple(true))]
    Set {
        /// Name of the service
        #[arg(value_parser = name)]
        service: String,
        /// Share of a node's executor time; commands beyond it wait
        #[arg(long, value_name = "PERCENT", group = "limit", value_parser = percent)]
        cpu: Option<u8>,
        /// Size of the service's rows on a node, such as 10GiB; writes beyond it answer OOM
        #[arg(long, value_name = "SIZE", group = "limit")]
        storage: Option<ByteSize>,
        /// Commands per second that a node accepts from its clients; further ones answer BUSY
        #[arg(long, value_name = "N", group = "limit")]
        rate: Option<u64>,
    },
}

pub(super) fn run(session: &mut Session<'_>, command: &Command) -> anyhow::Result<Exit> {
    let client = long_timeout_client(session)?;
    let (body, services) = match command {
        Command::List => {
            let body = client.get("/v1/quotas")?;
            let Quotas { services } = client.view(&body)?;
            (body, services)
        }
        Command::Set {
            service,
            cpu,
            storage,
            rate,
        } => {
            let change = QuotaChange {
                cpu_percent: *cpu,
                storage_bytes: storage.map(|size| size.as_u64()),
                commands_per_second: *rate,
            };
            let body = client.patch(&format!("/v1/services/{service}/quota"), &change)?;
            let quota = client.view(&body)?;
            (body, vec![quota])
        }
    };
    session.print_either(&body, &table(&services).to_string())?;
    Ok(Exit::Ok)
}

fn percent(text: &str) -> Result<u8, &'static str> {
    let share = text.strip_suffix('%').unwrap_or(text).parse().ok();
    (share.filter(|share| *share <= 100)).ok_or("expected a whole percentage from 0 to 100")
}

fn table(quotas: &[ServiceQuota]) -> Table {
    let mut table = Table::new(&["SERVICE", ">CPU", ">RATE", ">STORAGE", ">STORED HERE"]);
    for quota in quotas {
        table.row([
            quota.service.clone(),
            optional(quota.cpu_percent.map(|share| format!("{share}%"))),
            optional(quota.commands_per_second.map(|rate| format!("{rate}/s"))),
            optional(quota.storage_bytes.map(size)),
            size(quota.stored_bytes),
        ]);
    }
    table
}
