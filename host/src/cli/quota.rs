//! `host quota`: lists and changes what each service may use of each node.

use vnode_api::quotas::{QuotaChange, Quotas, ServiceQuota};
use vnode_api::routes;

use super::args;
use super::output::Session;
use super::report::Exit;
use super::table::{Table, optional, size};

pub(super) fn run(session: &mut Session<'_>, command: &args::Quota) -> anyhow::Result<Exit> {
    let client = session.long_timeout_client()?;
    let (body, services) = match command {
        args::Quota::List => {
            let (Quotas { services }, body) = client.call(routes::list_quotas())?;
            (body, services)
        }
        args::Quota::Set {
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
            let (quota, body) = client.call(routes::change_quota(service, &change))?;
            (body, vec![quota])
        }
    };
    session.print_either(&body, &table(&services).to_string())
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
