//! Describes the machine that produced a report, since results depend on it.

use serde::{Deserialize, Serialize};

/// The hardware and kernel of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// Model of the processor.
    pub cpu: String,
    /// Number of processor cores that this program may use.
    pub cores: usize,
    pub(crate) memory_bytes: u64,
    /// The operating system name and kernel release.
    pub(crate) kernel: String,
}

impl Machine {
    /// Describes this machine. If the CPU model cannot be read, it is reported as `unknown`. If the
    /// memory size cannot be read, it is reported as 0.
    pub fn this() -> Self {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let release = read("/proc/sys/kernel/osrelease");
        Self {
            cpu: field(&read("/proc/cpuinfo"), "model name")
                .unwrap_or_else(|| format!("unknown {}", std::env::consts::ARCH)),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            memory_bytes: kibibytes(&read("/proc/meminfo"), "MemTotal").unwrap_or_default() * 1024,
            kernel: format!("{} {}", std::env::consts::OS, release.trim())
                .trim()
                .to_owned(),
        }
    }
}

/// Returns the value of the first `name : value` line.
pub fn field(text: &str, name: &str) -> Option<String> {
    let mut lines = text.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = lines.find(|(key, _)| key.trim() == name)?;
    Some(value.trim().to_owned())
}

fn kibibytes(text: &str, name: &str) -> Option<u64> {
    field(text, name)?.strip_suffix("kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_file_fields_are_matched_by_full_name_not_by_prefix() {
        let info = "processor\t: 0\nmodel name\t: Best CPU @ 2.00GHz\nmodel\t: 1\n";
        assert_eq!(
            field(info, "model name").as_deref(),
            Some("Best CPU @ 2.00GHz")
        );
        assert_eq!(field(info, "model").as_deref(), Some("1"));
        assert_eq!(kibibytes("MemTotal:  16384 kB\n", "MemTotal"), Some(16384));
        assert_eq!(kibibytes("MemFree: 1 kB\n", "MemTotal"), None);
    }
}
