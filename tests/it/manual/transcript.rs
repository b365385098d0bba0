//! The commands in a page's `console` blocks, and the output that the page shows for them.
//!
//! A line that starts with `$ ` is a command; the lines below it are its whole output. `…` stands
//! for any text within a line, or for any number of lines if it stands alone. Runs of spaces count
//! as one, and empty lines are ignored. A command that shows no output may print anything.

const WILDCARD: char = '…';

#[derive(Debug, PartialEq)]
pub(super) struct Step {
    pub(super) command: String,
    pub(super) shown: String,
}

pub(super) fn steps(markdown: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut in_console = false;
    for line in markdown.lines() {
        if let Some(language) = line.strip_prefix("```") {
            in_console = language == "console";
        } else if in_console && let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step {
                command: command.to_owned(),
                shown: String::new(),
            });
        } else if in_console {
            let step = steps.last_mut().expect("a block starts with a command");
            step.shown.push_str(line);
            step.shown.push('\n');
        }
    }
    steps
}

/// Whether a command's actual output, `printed`, matches the output `shown` in the manual.
pub(super) fn matches(shown: &str, printed: &str) -> bool {
    let line_matches = |shown: &Vec<char>, printed: &Vec<char>| {
        glob(shown, printed, &|c| *c == WILDCARD, &char::eq)
    };
    let is_wildcard = |line: &Vec<char>| *line == [WILDCARD];
    let shown = lines(shown);
    shown.is_empty() || glob(&shown, &lines(printed), &is_wildcard, &line_matches)
}

fn lines(text: &str) -> Vec<Vec<char>> {
    text.lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .filter(|line| !line.is_empty())
        .map(|line| line.chars().collect())
        .collect()
}

/// Whether `items` matches `pattern`. A wildcard in the pattern matches zero or more items.
fn glob<T>(
    pattern: &[T],
    items: &[T],
    is_wildcard: &impl Fn(&T) -> bool,
    same: &impl Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else {
        return items.is_empty();
    };
    let rest_matches_from = |index: usize| glob(rest, &items[index..], is_wildcard, same);
    if is_wildcard(first) {
        (0..=items.len()).any(rest_matches_from)
    } else {
        items.first().is_some_and(|item| same(first, item)) && rest_matches_from(1)
    }
}

#[test]
fn commands_are_extracted_only_from_console_code_blocks() {
    let page = "$ prose\n```sh\n$ skipped\n```\n```console\n$ one\n$ two\na\nb\n```\nprose\n";
    let step = |command: &str, shown: &str| Step {
        command: command.to_owned(),
        shown: shown.to_owned(),
    };
    assert_eq!(steps(page), [step("one", ""), step("two", "a\nb\n")]);
}

#[test]
fn printed_output_must_match_the_transcript_in_the_manual_except_at_wildcards() {
    for (shown, printed, expected) in [
        ("", "anything", true),
        ("a  b", " a b\n\n", true),
        ("took … ms", "took 12 ms", true),
        ("…\nb\n…", "a\na\nb", true),
        ("OK", "", false),
        ("OK", "OK\nerror", false),
        ("(integer) 1", "(integer) 11", false),
        ("a…c", "a\nb\nc", false),
        ("…\nb\n…\na", "a\nb", false),
    ] {
        assert_eq!(matches(shown, printed), expected, "{shown:?}, {printed:?}");
    }
}
