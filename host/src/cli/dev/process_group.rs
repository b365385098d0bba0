//! Runs a command so that neither it nor its children outlive this process.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A command in its own process group. The whole group is killed when this value is dropped, or
/// when this process dies. Killing only the command is not enough: npm does not pass signals on.
pub(super) struct ProcessGroup {
    /// The group's leader. It kills the group once its standard input is closed, which the kernel
    /// does even if this process gets SIGKILL.
    watchdog: Child,
    command: Option<Child>,
}

impl ProcessGroup {
    pub(super) fn spawn(command: &mut Command) -> io::Result<ProcessGroup> {
        // Without the trap, a command that reads the terminal would suspend the watchdog too.
        let watchdog = Command::new("sh")
            .args(["-c", "trap '' TTIN TTOU; read -r _; kill -s KILL 0"])
            .process_group(0)
            .stdin(Stdio::piped())
            .spawn()?;
        let mut group = ProcessGroup {
            watchdog,
            command: None,
        };
        let id = group.watchdog.id().cast_signed();
        group.command = Some(command.process_group(id).spawn()?);
        Ok(group)
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        drop(self.watchdog.wait());
        if let Some(command) = &mut self.command {
            drop(command.kill());
            drop(command.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_children_of_a_command_stop_with_it() {
        let (mut output, writer) = io::pipe().unwrap();
        let mut command = Command::new("sh");
        let script = "(printf a; sleep 600; printf outlived) & wait";
        let group = ProcessGroup::spawn(command.args(["-c", script]).stdout(writer)).unwrap();
        drop(command);
        output.read_exact(&mut [0]).unwrap();
        drop(group);
        // The pipe closes only when the grandchildren are gone.
        assert_eq!(io::read_to_string(output).unwrap(), "");
    }
}
