//! Access control: users, roles and their limits, on every listener.

mod cluster;
mod history;
mod jobs;
mod limits;
mod logins;
mod roles;
mod rollouts;
mod workflows;

use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::TcpStream;
use std::process::Output;

use tests::resp::{Client, Reply};
use tests::{Node, PATIENCE, text};

/// A user with a password, and a token for HTTP.
pub(crate) struct User {
    name: String,
    password: String,
    token: String,
}

impl User {
    /// A caller without credentials.
    const ANONYMOUS: User = User {
        name: String::new(),
        password: String::new(),
        token: String::new(),
    };

    /// Adds the first user, an admin, which turns access control on.
    pub(crate) fn first(node: &Node) -> User {
        User::ANONYMOUS.add(node, "root", "--role admin")
    }

    pub(crate) fn add(&self, node: &Node, name: &str, flags: &str) -> User {
        let mut user = User {
            name: name.into(),
            password: format!("secret-of-{name}"),
            token: String::new(),
        };
        let words = format!("user add {name} {flags} --password-stdin");
        let added = self.cli(node, &words, &format!("{}\r\n", user.password));
        assert!(added.status.success(), "{}", text(&added));
        let admin = if self.name.is_empty() { &user } else { self };
        user.token = admin
            .must(node, &format!("user token {name}"))
            .trim()
            .into();
        user
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Runs the CLI as this user, passing the password in an environment variable.
    pub(crate) fn cli(&self, node: &Node, words: &str, input: &str) -> Output {
        let mut stdin = tempfile::tempfile().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        stdin.rewind().unwrap();
        let mut command = tests::command();
        command.env("VNODE_ENDPOINT", node.http.to_string());
        command
            .env("VNODE_USER", &self.name)
            .env("VNODE_PASSWORD", &self.password);
        tests::finish(
            command
                .args(["--timeout", "2m"])
                .args(words.split(' '))
                .stdin(stdin),
        )
    }

    /// Runs a CLI command that must succeed, and returns its standard output.
    fn must(&self, node: &Node, words: &str) -> String {
        let output = self.cli(node, words, "");
        assert!(output.status.success(), "{words}: {}", text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    fn refused(&self, node: &Node, words: &str, reason: &str) {
        let output = self.cli(node, words, "password\n");
        let said = text(&output);
        assert!(
            !output.status.success() && said.contains(reason),
            "{words}: {said}"
        );
    }

    fn resp(&self, node: &Node) -> Client {
        let mut client = node.client();
        if !self.name.is_empty() {
            assert_eq!(
                client.call(&["AUTH", &self.name, &self.password]),
                Reply::ok()
            );
        }
        client
    }

    /// Sends `METHOD PATH` with this user's token.
    fn http(&self, node: &Node, request: &str, body: &str) -> Exchange {
        let header = match self.token.as_str() {
            "" => String::new(),
            token => format!("authorization: Bearer {token}\r\n"),
        };
        Exchange::begin(node, request, &header, body)
    }
}

/// An HTTP request whose response has not been read.
struct Exchange(BufReader<TcpStream>);

impl Exchange {
    fn begin(node: &Node, request: &str, headers: &str, body: &str) -> Exchange {
        let mut stream = TcpStream::connect(node.http).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = format!(
            "{request} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n",
            node.http
        );
        let request = format!(
            "{head}{headers}content-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        Exchange(BufReader::new(stream))
    }

    fn status(&mut self) -> u16 {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line.split(' ').nth(1).expect(&line).parse().unwrap()
    }

    /// Reads until the node closes the connection.
    fn rest(mut self) -> String {
        let mut rest = String::new();
        self.0.read_to_string(&mut rest).unwrap();
        rest
    }

    fn json(self) -> serde_json::Value {
        let all = self.rest();
        serde_json::from_str(all.split_once("\r\n\r\n").expect(&all).1).expect(&all)
    }
}
