//! Shell completions and man pages, generated from the clap command definitions.
//!
//! Both use the name that the program was started with, because the Debian package installs it as
//! `vnode-host`.

use std::fs;
use std::path::Path;

use anyhow::Context;
use clap::CommandFactory;
use clap_complete::Shell;

use super::args::CommandLine;
use super::output::Session;
use super::report::Exit;

/// Prints the completion script for `shell`.
pub(super) fn completions(
    session: &mut Session<'_>,
    program: &str,
    shell: Shell,
) -> anyhow::Result<Exit> {
    // Generate the script into memory first, because the generator panics if a write fails, for
    // example on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), program, &mut script);
    session
        .out
        .write_all(&script)
        .context("cannot write the completion script")?;
    Ok(Exit::Ok)
}

/// Writes a man page for the program and one for each command into `dir`.
pub(super) fn man_pages(program: &str, dir: &Path) -> anyhow::Result<Exit> {
    let command = CommandLine::command()
        .bin_name(program)
        .display_name(program);
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .with_context(|| format!("cannot write man pages to {}", dir.display()))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(words: &[&str]) -> String {
        let invocation = crate::cli::parse(words.iter().map(Into::into)).unwrap();
        let mut out = Vec::new();
        invocation.execute(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn shell_completions_use_the_invoked_program_name() {
        let script = run(&["/usr/bin/vnode-host", "completions", "zsh"]);
        assert!(script.starts_with("#compdef vnode-host\n"), "{script}");
    }

    #[test]
    fn man_pages_are_named_after_the_program_and_its_commands() {
        let dir = tempfile::tempdir().unwrap();
        run(&["/usr/bin/vnode-host", "man", dir.path().to_str().unwrap()]);
        let page = fs::read_to_string(dir.path().join("vnode-host-cluster-join.1")).unwrap();
        assert!(page.contains(r"vnode\-host cluster join"), "{page}");
        assert!(dir.path().join("vnode-host.1").is_file());
        assert!(!dir.path().join("host.1").exists());
    }
}
