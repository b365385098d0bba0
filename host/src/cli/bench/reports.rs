//! Writes benchmark reports to files, and reads them back to compare or plot them.

use std::path::{Path, PathBuf};

use anyhow::bail;
use vnode_bench::compare::Comparison;
use vnode_bench::figures::{latency, rate};
use vnode_bench::graphs;
use vnode_bench::report::Report;

use super::super::output::Session;
use super::super::report::{Exit, Failure};
use super::super::table::Table;

/// Name of the JSON report. All other files in a report directory can be regenerated from it.
const REPORT: &str = "report.json";

/// The output directory of a benchmark report. A newly created directory is removed on drop, unless
/// `keep` was called.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    made: bool,
}

impl Folder {
    /// Creates the directory if needed.
    ///
    /// # Errors
    /// Fails if the directory already has a report or cannot be created.
    pub(super) fn new(path: PathBuf) -> anyhow::Result<Self> {
        if path.join(REPORT).exists() {
            let failure =
                Failure::refused("the output folder already has a report").place(path.display());
            bail!(failure.next("choose another folder with --out, or remove the existing folder"));
        }
        let made = !path.exists();
        create_folder(&path)?;
        Ok(Self { path, made })
    }

    /// Prevents the directory from being removed on drop, and returns its path. Call it once the
    /// report is written.
    pub(super) fn keep(mut self) -> PathBuf {
        self.made = false;
        self.path.clone()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.made {
            // `remove_dir` fails harmlessly if the directory is not empty.
            let _ = std::fs::remove_dir(&self.path);
        }
    }
}

/// Writes a report's JSON, Markdown, CSV and graph files.
pub(super) fn write_all(folder: &Path, report: &Report) -> anyhow::Result<()> {
    let json = serde_json::to_string_pretty(report)?;
    write(folder, REPORT, &format!("{json}\n"))?;
    write(folder, "report.md", &vnode_bench::markdown(report))?;
    write(folder, "summary.csv", &vnode_bench::csv::summary(report))?;
    for operation in &report.operations {
        write(
            folder,
            &format!("{}_latencies.csv", operation.name),
            &vnode_bench::csv::operation(operation),
        )?;
    }
    for (name, picture) in graphs::of_report(report) {
        write(folder, name, &picture)?;
    }
    Ok(())
}

fn write(folder: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    let written = std::fs::write(&path, text);
    written.map_err(|error| {
        Failure::new(format!("cannot write: {error}"))
            .place(path.display())
            .into()
    })
}

/// Prints a comparison of two reports, metric by metric.
pub(super) fn compare(session: &mut Session<'_>, a: &Path, b: &Path) -> anyhow::Result<Exit> {
    let comparison = Comparison::new(&read(a)?, &read(b)?);
    if session.wants_json() {
        session.print_json(&comparison)?;
        return Ok(Exit::Ok);
    }
    if !comparison.differences.is_empty() {
        let table = Table::of(&comparison.differences)
            .column("DIFFERENT", |one| &one.what)
            .column("A", |one| &one.a)
            .column("B", |one| &one.b);
        session.print(&format!("{table}\n"))?;
    }
    let mut table = Table::new(&["OPERATION", "FIGURE", ">A", ">B", ">B / A"]);
    for pair in &comparison.operations {
        for figure in &pair.figures {
            let (name, show): (_, fn(f64) -> String) =
                match figure.name.strip_suffix("_microseconds") {
                    Some(name) => (name.replace('_', "."), latency),
                    None => (figure.name.replace("_per_second", ""), rate),
                };
            let ratio = figure
                .ratio
                .map(|ratio| format!("{ratio:.2}"))
                .unwrap_or_default();
            table.row([
                pair.name.clone(),
                name,
                show(figure.a),
                show(figure.b),
                ratio,
            ]);
        }
    }
    session.print(&table.to_string())?;
    for (side, names) in [("A", &comparison.only_in_a), ("B", &comparison.only_in_b)] {
        if !names.is_empty() {
            session.print(&format!("only in {side}: {}\n", names.join(", ")))?;
        }
    }
    Ok(Exit::Ok)
}

/// Redraws the graphs of a report or of one operation's CSV file. The file names of an operation's
/// graphs start with the operation's name.
pub(super) fn plot(
    session: &mut Session<'_>,
    file: &Path,
    out: Option<&Path>,
) -> anyhow::Result<Exit> {
    let file = report_file(file);
    let folder = out.or(file.parent()).unwrap_or(Path::new("."));
    let folder = if folder.as_os_str().is_empty() {
        Path::new(".")
    } else {
        folder
    };
    let (prefix, pictures) = if file.extension().is_some_and(|extension| extension == "csv") {
        let rows = vnode_bench::csv::parse_operation(&text(&file)?)
            .map_err(|why| not_a_report(&file, &why, "the CSV file of an operation"))?;
        let name = file
            .file_stem()
            .map(|stem| stem.to_string_lossy().replace("_latencies", ""))
            .unwrap_or_default();
        (format!("{name}_"), graphs::of_rows(&name, &rows))
    } else {
        (String::new(), graphs::of_report(&read(&file)?))
    };
    create_folder(folder)?;
    for (name, picture) in pictures {
        let name = format!("{prefix}{name}");
        write(folder, &name, &picture)?;
        session.print(&format!("{}\n", folder.join(name).display()))?;
    }
    Ok(Exit::Ok)
}

/// Reads a report, given its file or its directory.
fn read(path: &Path) -> anyhow::Result<Report> {
    let file = report_file(path);
    Report::parse(&text(&file)?)
        .map_err(|why| not_a_report(&file, &why, "report.json, or its folder").into())
}

fn text(file: &Path) -> anyhow::Result<String> {
    let read = vnode_config::text_file::read(file);
    read.map_err(|error| {
        Failure::new(format!("cannot read: {error}"))
            .place(file.display())
            .next("create a report with `host bench run`")
            .into()
    })
}

fn not_a_report(file: &Path, why: &str, wanted: &str) -> Failure {
    Failure::new(format!("this is not a benchmark report: {why}"))
        .place(file.display())
        .next(format!("specify {wanted}, as written by `host bench run`"))
}

/// The report in `path` if that is a folder, or else `path` itself.
fn report_file(path: &Path) -> PathBuf {
    match path.is_dir() {
        true => path.join(REPORT),
        false => path.to_owned(),
    }
}

fn create_folder(path: &Path) -> Result<(), Failure> {
    let failed = |error| Failure::new(format!("cannot create the folder: {error}"));
    std::fs::create_dir_all(path).map_err(|error| failed(error).place(path.display()))
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::execute;

    #[test]
    fn plotting_a_single_csv_file_does_not_overwrite_the_graphs_of_the_full_report() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("put_latencies.csv");
        let head = "elapsed,window,successful,failed,min,mean,median,p95,p99,p99.9,max";
        std::fs::write(&file, format!("{head}\n1,1,5,0,1,1,1,1,1,1,1\n")).unwrap();
        let (exit, _) = execute(&format!("host bench plot {}", file.display()));
        exit.unwrap();
        let files = std::fs::read_dir(folder.path()).unwrap();
        let mut names: Vec<_> = files.map(|file| file.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(
            names,
            ["put_latencies.csv", "put_latency.svg", "put_throughput.svg"]
        );
    }
}
