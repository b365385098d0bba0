//! Seeded random generation of Redis commands.

use tests::dice::Dice;

use super::templates::{BULK, KEYED, UNQUEUED};

pub(super) type Words = Vec<Vec<u8>>;

/// Two keys each for strings, hashes, lists, sets and sorted sets.
pub(super) const KEYS: [&[u8]; 10] = [
    b"{t}string",
    b"",
    b"{t}hash",
    b"a}b",
    b"{t}list",
    b"{}x",
    b"{u}set",
    b"\xff\x00{\r\n",
    b"{u}zset",
    b"zset",
];

/// A script that runs its arguments as a command.
pub(super) const RELAY: &[u8] = b"return redis.pcall(unpack(ARGV))";

/// Arguments used to corrupt a command. None of them is valid as a short TTL.
const JUNK: &str = "x||0|-1|1.5|01|+1|nan|inf|(|NX|COUNT|LIMIT|WITHSCORES|9223372036854775807|\
                    -9223372036854775807|9223372036854775808";

/// The number of distinct values from which the members of large collections are drawn.
const MANY: usize = 4000;

pub(super) struct Generator {
    dice: Dice,
    /// The time part of the newest stream ID.
    stream_ms: u64,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            dice: Dice::new(seed),
            stream_ms: 0,
        }
    }

    /// Generates the next few commands, leaving no transaction open.
    pub(super) fn step(&mut self) -> Vec<Words> {
        match self.dice.index(1000) {
            0 => vec![self.command(&["FLUSHALL|FLUSHDB [SYNC]"])],
            1..16 => self.bulk(),
            16..70 => self.transaction(),
            70..73 => vec![self.expand("RANDOMKEY")],
            73..150 => vec![self.command(UNQUEUED)],
            150..250 => {
                // Redis 7.0 refuses the commands with a timeout in scripts, and overflows when it
                // converts the largest integers.
                let templates = KEYED
                    .iter()
                    .copied()
                    .filter(|one| !one.contains("$timeout") && !one.contains("$integer"));
                let (script, command) = (
                    [&b"EVAL"[..], RELAY, b"0"],
                    self.command(&Vec::from_iter(templates)),
                );
                vec![script.map(Vec::from).into_iter().chain(command).collect()]
            }
            _ => vec![self.command(KEYED)],
        }
    }

    fn transaction(&mut self) -> Vec<Words> {
        let mut commands = Vec::new();
        if self.dice.percent(50) {
            commands.push(self.expand("WATCH {$key} {$key}"));
            commands.extend((0..self.dice.index(4)).map(|_| self.command(KEYED)));
        }
        if self.dice.percent(10) {
            commands.push(self.expand("UNWATCH|EXEC|DISCARD"));
        }
        commands.push(self.expand("MULTI"));
        commands.extend((0..self.dice.index(6)).map(|_| self.command(KEYED)));
        commands.push(self.expand("EXEC|EXEC|EXEC|EXEC|DISCARD"));
        commands
    }

    /// Generates commands that add or remove many members, enough to give a collection's page tree
    /// several levels.
    fn bulk(&mut self) -> Vec<Words> {
        let (name, key, item) = BULK[self.dice.index(BULK.len())];
        let start = self.expand(&format!("{name} {key}"));
        let mut commands = Vec::new();
        if self.dice.percent(30) {
            commands.push(vec![b"DEL".to_vec(), start[1].clone()]);
        }
        let items = (0..[30, 300, 2000][self.dice.index(3)]).flat_map(|_| self.expand(item));
        commands.push(start.into_iter().chain(items).collect());
        commands
    }

    fn command(&mut self, templates: &[&str]) -> Words {
        let template = templates[self.dice.index(templates.len())];
        let mut words = self.expand(template.trim_start_matches('!'));
        if !template.starts_with('!') && self.dice.percent(15) {
            self.garble(&mut words);
        }
        words
    }

    /// Removes, replaces or inserts an argument after the first one.
    fn garble(&mut self, words: &mut Words) {
        let at = (2 + self.dice.index(words.len() - 1)).min(words.len());
        let removed = at..(at + self.dice.index(2)).min(words.len());
        let junk = self.dice.percent(80).then(|| self.word(JUNK));
        words.splice(removed, junk);
    }

    fn expand(&mut self, template: &str) -> Words {
        let (mut words, mut rest) = (Vec::new(), template.trim_start());
        while !rest.is_empty() {
            let (item, after) = split_item(rest);
            let times = match item.as_bytes()[0] {
                b'[' => Some(usize::from(self.dice.percent(40))),
                b'{' => Some(1 + self.dice.index(3)),
                _ => None,
            };
            match times {
                Some(n) => words.extend((0..n).flat_map(|_| self.expand(&item[1..item.len() - 1]))),
                None => words.push(self.word(item)),
            }
            rest = after.trim_start();
        }
        words
    }

    fn word(&mut self, choices: &str) -> Vec<u8> {
        let choices: Vec<_> = choices.split('|').collect();
        let number = self.dice.number();
        let text = match choices[self.dice.index(choices.len())] {
            "$key" => return KEYS[self.dice.index(KEYS.len())].to_vec(),
            "$string" => return self.key(0),
            "$hash" => return self.key(1),
            "$list" => return self.key(2),
            "$set" => return self.key(3),
            "$zset" => return self.key(4),
            "$stream" => return self.word("stream|stream|stream|stream|log|log|zset"),
            "$sketch" => return self.word("visitors|visitors|guests|guests|zset"),
            "$places" => return self.word("shops|shops|shops|towns|{t}list"),
            "$bit" => return self.word("0|7|8|77|$count|$count|$far|140001|900000"),
            "$width" => return self.word("u1|u8|i8|i5|u31|u63|i64|u64"),
            "$unit" => return self.word("km|km|KM|mi|m|ft"),
            "$length" => return self.word("0|90|700|700|3000|3000|30000"),
            "$degrees" if self.dice.percent(50) => format!("{}.{}", number % 9, number % 99_991),
            "$degrees" => format!("{}.{}", (number % 169).cast_signed() - 84, number % 99_991),
            "$newid" => {
                self.stream_ms += number % 2;
                format!("{}-*", self.stream_ms)
            }
            "$id" => format!(
                "{}{}",
                self.stream_ms.saturating_sub(number % 12),
                ["", "-0", "-1"][self.dice.index(3)]
            ),
            "\\$" => "$".into(),
            "$member" => return self.word("a|b|ab|é||1|2|10|-3|1.5|$many|$many|$many"),
            "$value" => return self.word("$member|$integer|$float|ohmytext|mynewtext"),
            "$integer" => {
                return self.word("$index|$index|9223372036854775807|-9223372036854775808");
            }
            "$index" => return self.word("0|0|1|2|5|-1|-1|-2|-7|$far|$far"),
            "$count" => return self.word("0|1|1|2|3|10|400"),
            "$float" => {
                return self.word("$score|$decimal|$decimal|1e30|1e-17|-.5|5.");
            }
            "$score" => return self.word("0|1|1|2|-1.5|0.1|1e3|inf|-inf|$far|$far|$far|$far"),
            "$bound" => return [self.word("||("), self.word("$score|-inf|+inf")].concat(),
            "$lex" if self.dice.percent(30) => return self.word("-|+"),
            "$lex" => return [self.word("[|("), self.word("$member")].concat(),
            "$pattern" => return self.word("*|*|?|*s*|[a-h]*|[^m]*|m1*|\\{*"),
            "$timeout" => return self.word("0.001|0.001|0.002|-1|x"),
            "$far" => (number % 3000).cast_signed().wrapping_sub(1500).to_string(),
            "$decimal" => format!("{}.{}", number % 1000, number % 99_991),
            // Expiry times are far in the future and far apart, so no reply depends on the servers'
            // clocks.
            "$ttl" => (100_000_000 + number % 1_000_000_000_000).to_string(),
            "$unix" => (10_000_000_000 + number % 4).to_string(),
            "$unixms" => (10_000_000_000_000 + number % 4 * 500).to_string(),
            "$many" => many(self.dice.index(MANY)),
            literal => {
                assert!(!literal.starts_with('$'), "no such kind of word: {literal}");
                literal.to_owned()
            }
        };
        text.into_bytes()
    }

    /// Usually picks one of the two keys of type `kind`, and occasionally any key.
    fn key(&mut self, kind: usize) -> Vec<u8> {
        match self.dice.percent(4) {
            true => self.word("$key"),
            false => KEYS[2 * kind + self.dice.index(2)].to_vec(),
        }
    }
}

/// Generates a member name for a large collection. A few of the names are longer than a storage
/// page.
fn many(number: usize) -> String {
    let padding = if number.is_multiple_of(499) {
        5000
    } else {
        number % 150
    };
    format!("m{number}{}", "-".repeat(padding))
}

/// Splits a template after its first word or bracketed group.
fn split_item(template: &str) -> (&str, &str) {
    let mut depth = 0;
    let end = template.find(|c| {
        depth += i32::from(matches!(c, '[' | '{')) - i32::from(matches!(c, ']' | '}'));
        c == ' ' && depth == 0
    });
    template.split_at(end.unwrap_or(template.len()))
}
