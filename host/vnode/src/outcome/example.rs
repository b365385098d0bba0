//! Describes a difference between two versions without the data of sensitive commands.

use vnode_replica::tasks::{Action, Deferred};
use vnode_ring::rollout::guard::Example;
use vnode_ring::rollout::shadow::{Difference, Side};

use super::{Outcome, SensitiveCommands, cut, shown};
use crate::excerpt;

const WITHHELD: &str = "(not shown: it involves a sensitive command or another service)";

/// A call for which two versions gave different results.
pub(crate) struct Sample<'a> {
    pub(crate) name: &'a str,
    /// Its first key.
    pub(crate) key: &'a [u8],
    pub(crate) args: Vec<&'a [u8]>,
    /// Whether the call, or a part of its transaction, is sensitive.
    pub(crate) is_sensitive: bool,
}

impl Sample<'_> {
    /// Lists the differences between the call's outcomes, and makes an example of the first.
    ///
    /// `service` is the one that ran the call. The arguments of a message to another service are
    /// never shown, because only that service's guest declares which of its commands are sensitive.
    pub(crate) fn describe(
        &self,
        [old, new]: [&Outcome; 2],
        service: &str,
        sensitive: &SensitiveCommands,
    ) -> (Vec<Difference>, Example) {
        let is_withheld = |receiver: Option<&str>, command: &str| {
            receiver.is_some_and(|one| !one.eq_ignore_ascii_case(service)) || sensitive.has(command)
        };
        let [old, new] = [old, new].map(|outcome| {
            let mut outcome = outcome.clone();
            for effect in &mut outcome.deferred {
                if let Deferred::Add(_, action) = effect {
                    action.withhold(is_withheld);
                }
            }
            outcome
        });
        let withheld = |what| Difference {
            command: self.name.to_owned(),
            key: shown(self.key),
            what,
            running: WITHHELD.into(),
            shadow: WITHHELD.into(),
        };
        let mut differences = new.differences(&old, self.name, self.key);
        if self.is_sensitive {
            differences = differences.iter().map(|one| withheld(one.what)).collect();
        }
        let first = differences.first().cloned();
        let first = first.unwrap_or_else(|| withheld(Side::Effects));
        if differences.is_empty() {
            differences.push(first.clone());
        }
        let example = Example {
            call: match self.is_sensitive {
                true => excerpt::call(self.name, self.key, &[self.key]),
                false => excerpt::call(self.name, self.key, &self.args),
            },
            what: first.what,
            old: first.shadow,
            new: first.running,
        };
        (differences, example)
    }
}

/// Describes two HTTP requests with the same method and URL by what else differs. The values of
/// headers are never shown.
pub(super) fn requests(effects: [Option<&Deferred>; 2]) -> Option<[String; 2]> {
    let [one, other] = effects.map(|effect| match effect {
        Some(Deferred::Add(_, action @ Action::Http { request, .. }))
            if action.mail().is_none() =>
        {
            Some(request)
        }
        _ => None,
    });
    let (one, other) = (one?, other?);
    if (&one.method, &one.url) != (&other.method, &other.url) {
        return None;
    }
    let parts = if one.body != other.body {
        excerpt::changes([&one.body, &other.body]).map(|words| format!("body {words}"))
    } else {
        [(one, other), (other, one)].map(|(own, other)| {
            let mut headers = own.headers.iter();
            match headers.find(|header| !other.headers.contains(header)) {
                Some((name, _)) => format!("its own header {}", cut(name)),
                None if own.headers == other.headers => "its own handler of the response".into(),
                None => "no header of its own".into(),
            }
        })
    };
    let target = cut(&format!("{} {}", one.method, one.url));
    Some(parts.map(|part| format!("{target} with {part}")))
}

#[cfg(test)]
mod tests {
    use vnode_replica::tasks::{HttpRequest, Invocation};

    use super::*;

    fn example(is_sensitive: bool, actions: [Action; 2]) -> Example {
        let [old, new] = actions.map(|action| Outcome {
            deferred: vec![Deferred::Add(0, action)],
            ..Outcome::of_reply(Ok(b"+OK\r\n".to_vec()))
        });
        let sample = Sample {
            name: "INVITE",
            key: b"org:a",
            args: vec![&b"org:a"[..], b"ann"],
            is_sensitive,
        };
        let sensitive = SensitiveCommands(["LOGIN".into()].into());
        sample.describe([&old, &new], "Shop", &sensitive).1
    }

    /// Two messages that differ in their second argument.
    fn messages(service: &str, command: &str) -> [Action; 2] {
        ["a", "b"].map(|argument| Action::Message {
            service: service.into(),
            run: Invocation {
                command: command.into(),
                args: vec!["user:a".into(), argument.into()],
            },
        })
    }

    fn mail(subject: &str, key: &str) -> Action {
        let request = HttpRequest {
            method: "POST".into(),
            url: "https://mail.example".into(),
            headers: vec![("authorization".into(), key.into())],
            body: format!(r#"{{"subject":"{subject}"}}"#).into(),
        };
        let on_response = None;
        Action::Http {
            request,
            on_response,
        }
    }

    #[test]
    fn requests_to_one_url_are_told_apart_by_their_body_or_the_name_of_a_header() {
        let found = example(false, [mail("Hello", "k"), mail("Welcome", "k")]);
        assert_eq!(found.call, "INVITE org:a ann");
        assert_eq!(
            found.old,
            "POST https://mail.example with body field subject: Hello"
        );
        assert!(found.new.ends_with("subject: Welcome"), "{found:?}");
        let found = example(false, [mail("Hello", "k"), mail("Hello", "hunter")]);
        assert!(
            found.new.ends_with("its own header authorization"),
            "{found:?}"
        );
    }

    #[test]
    fn nothing_but_the_key_of_a_sensitive_command_is_shown() {
        let found = example(true, [mail("Hello", "k"), mail("Welcome", "k")]);
        assert_eq!((&*found.call, &*found.new), ("INVITE org:a", WITHHELD));
        assert_eq!(example(false, messages("shop", "login")).new, WITHHELD);
    }

    #[test]
    fn the_arguments_of_a_message_are_shown_only_if_it_stays_in_the_service() {
        let own = example(false, messages("shop", "GREET")).new;
        assert_eq!(own, "message to shop: GREET user:a b");
        assert_eq!(example(false, messages("bank", "GREET")).new, WITHHELD);
    }
}
