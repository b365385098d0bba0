//! The table of built-in commands, used both by `dispatch` and by COMMAND.

use super::{
    Builtin, Gate, NodeCommand, Run, client, command, config, connection, info, pubsub, slowlog,
};

const BASE: Builtin = Builtin {
    name: "",
    arity: 1,
    group: "connection",
    summary: "",
    syntax: "",
    key: None,
    before_auth: Gate::Locked,
    subcommands: &[],
    run: Run::Subcommand,
};

const OPEN: Builtin = Builtin {
    before_auth: Gate::Open,
    ..BASE
};

const SERVER: Builtin = Builtin {
    group: "server",
    ..BASE
};

const PUBSUB: Builtin = Builtin {
    group: "pubsub",
    run: Run::Node(NodeCommand::Subscription),
    ..BASE
};

const TRANSACTIONS: Builtin = Builtin {
    group: "transactions",
    ..BASE
};

const SLOTS: Builtin = Builtin {
    group: "cluster",
    run: Run::Node(NodeCommand::Slots),
    ..BASE
};

const VNODE: Builtin = Builtin {
    group: "vnode",
    ..BASE
};

/// Every built-in command.
#[rustfmt::skip]
pub static TABLE: &[Builtin] = &[
    Builtin { name: "ping", arity: -1, syntax: "[message]", summary: "Ping the server", run: Run::Local(connection::ping), ..BASE },
    Builtin { name: "echo", arity: 2, syntax: "message", summary: "Echo the given string", run: Run::Local(connection::echo), ..BASE },
    Builtin { name: "hello", arity: -1, syntax: "[protover [AUTH username password] [SETNAME clientname]]", summary: "Choose the protocol, and optionally authenticate and name the client", run: Run::Local(connection::hello), ..OPEN },
    Builtin { name: "auth", arity: -2, syntax: "[username] password", summary: "Authenticate to the server", run: Run::Local(connection::auth), ..OPEN },
    Builtin { name: "quit", arity: -1, summary: "Close the connection", run: Run::Local(connection::quit), ..OPEN },
    Builtin { name: "reset", arity: 1, summary: "Reset the connection", run: Run::Local(connection::reset), ..OPEN },
    Builtin { name: "select", arity: 2, syntax: "index", summary: "Select a database, in a service that has several", run: Run::Local(connection::select), ..BASE },
    Builtin { name: "client", arity: -2, summary: "Inspect and manage connections", subcommands: CLIENT, ..BASE },
    Builtin { name: "command", arity: -1, summary: "Get details about all commands", subcommands: COMMAND, run: Run::Local(command::all), ..SERVER },
    Builtin { name: "info", arity: -1, syntax: "[section [section ...]]", summary: "Get information and statistics about the node", run: Run::Local(info::info), ..SERVER },
    Builtin { name: "time", arity: 1, summary: "Return the node's time", run: Run::Local(connection::time), ..SERVER },
    Builtin { name: "config", arity: -2, summary: "Inspect and change settings", subcommands: CONFIG, ..SERVER },
    Builtin { name: "slowlog", arity: -2, summary: "Inspect the node's slow log", subcommands: SLOWLOG, ..SERVER },
    Builtin { name: "wait", arity: 3, group: "generic", syntax: "numreplicas timeout", summary: "Wait until this connection's writes are replicated, and return the number of replicas", run: Run::Local(connection::wait), ..BASE },
    Builtin { name: "subscribe", arity: -2, syntax: "channel [channel ...]", summary: "Subscribe to the given channels", ..PUBSUB },
    Builtin { name: "psubscribe", arity: -2, syntax: "pattern [pattern ...]", summary: "Subscribe to the channels that match the given patterns", ..PUBSUB },
    Builtin { name: "unsubscribe", arity: -1, syntax: "[channel [channel ...]]", summary: "Unsubscribe from the given channels, or from all channels", ..PUBSUB },
    Builtin { name: "punsubscribe", arity: -1, syntax: "[pattern [pattern ...]]", summary: "Unsubscribe from the given patterns, or from all patterns", ..PUBSUB },
    Builtin { name: "publish", arity: 3, syntax: "channel message", summary: "Send a message to the subscribers of all nodes", run: Run::Node(NodeCommand::Publish), ..PUBSUB },
    Builtin { name: "ssubscribe", arity: -2, syntax: "shardchannel [shardchannel ...]", summary: "Subscribe to the given shard channels", ..PUBSUB },
    Builtin { name: "sunsubscribe", arity: -1, syntax: "[shardchannel [shardchannel ...]]", summary: "Unsubscribe from the given shard channels, or from all", ..PUBSUB },
    Builtin { name: "spublish", arity: 3, syntax: "shardchannel message", summary: "Like PUBLISH, for a shard channel", run: Run::Node(NodeCommand::Publish), ..PUBSUB },
    Builtin { name: "pubsub", arity: -2, summary: "Inspect the subscriptions on all nodes", subcommands: CENSUS, run: Run::Subcommand, ..PUBSUB },
    Builtin { name: "role", summary: "The node's role, which is always master", run: Run::Local(connection::role), ..SERVER },
    Builtin { name: "multi", arity: 1, summary: "Start a transaction in a strong service", run: Run::Local(connection::multi), ..TRANSACTIONS },
    Builtin { name: "exec", arity: 1, summary: "Run the queued commands atomically", run: Run::Local(connection::without_multi), ..TRANSACTIONS },
    Builtin { name: "discard", arity: 1, summary: "Drop the queued commands", run: Run::Local(connection::without_multi), ..TRANSACTIONS },
    Builtin { name: "watch", arity: -2, key: Some(1), syntax: "key [key ...]", summary: "Abort the next transaction if one of these keys changes", run: Run::Node(NodeCommand::Watch), ..TRANSACTIONS },
    Builtin { name: "unwatch", arity: 1, summary: "Forget the watched keys", run: Run::Local(connection::unwatch), ..TRANSACTIONS },
    Builtin { name: "cluster", arity: -2, group: "cluster", summary: "Tell Redis Cluster clients which node serves each key", subcommands: CLUSTER, ..BASE },
    Builtin { name: "readonly", summary: "Mark the connection as a Redis Cluster client; does not enable replica reads", run: Run::Local(connection::cluster_mode), ..SLOTS },
    Builtin { name: "readwrite", summary: "Mark the connection as a Redis Cluster client", run: Run::Local(connection::cluster_mode), ..SLOTS },
    Builtin { name: "vnode.preflist", arity: -2, key: Some(1), syntax: "key [SERVICE service]", summary: "The vnodes that are responsible for a key", run: Run::Node(NodeCommand::Preflist), ..VNODE },
    Builtin { name: "vnode.trace", arity: -2, syntax: "command [arg [arg ...]]", summary: "Run a guest command and report what each vnode did", run: Run::Node(NodeCommand::Wished), ..VNODE },
    Builtin { name: "vnode.with", arity: -3, syntax: "[N n] [R r] [W w] [PR n] [PW n] [DW n] [NODE_CONFIRMS n] [TIMEOUT ms] [ID token] [PARTIAL] -- command [arg [arg ...]]", summary: "Run a guest command with custom quorums, or with an idempotency token", run: Run::Node(NodeCommand::Wished), ..VNODE },
    Builtin { name: "vnode.replicas", arity: -2, key: Some(1), syntax: "key [SERVICE service]", summary: "Show what each replica currently stores for a key", run: Run::Node(NodeCommand::Replicas), ..VNODE },
    Builtin { name: "vnode.ring", arity: 1, summary: "The ring's size and partition owners", run: Run::Node(NodeCommand::Ring), ..VNODE },
    Builtin { name: "vnode.status", arity: 1, summary: "The cluster's health and current problems", run: Run::Node(NodeCommand::Status), ..VNODE },
    Builtin { name: "vnode.help", arity: 1, summary: "List the commands that this node offers", run: Run::Local(command::vnode_help), ..VNODE },
];

#[rustfmt::skip]
static CLIENT: &[Builtin] = &[
    Builtin { name: "client|id", arity: 2, summary: "The connection's id", run: Run::Local(client::id), ..BASE },
    Builtin { name: "client|getname", arity: 2, summary: "The connection's name", run: Run::Local(client::getname), ..BASE },
    Builtin { name: "client|setname", arity: 3, syntax: "connection-name", summary: "Name the connection", run: Run::Local(client::setname), ..BASE },
    Builtin { name: "client|setinfo", arity: 4, syntax: "<LIB-NAME libname | LIB-VER libver>", summary: "Set the client library's name or version", run: Run::Local(client::setinfo), ..BASE },
    Builtin { name: "client|info", arity: 2, summary: "Describe this connection", run: Run::Local(client::info), ..BASE },
    Builtin { name: "client|list", arity: -2, syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]]", summary: "List all connections", run: Run::Local(client::list), ..BASE },
    Builtin { name: "client|kill", arity: -3, syntax: "<ip:port | [ID client-id] [ADDR ip:port] [LADDR ip:port] [USER username] [TYPE type] [SKIPME yes/no]>", summary: "Close connections", run: Run::Local(client::kill), ..BASE },
    Builtin { name: "client|no-evict", arity: 3, syntax: "<ON | OFF>", summary: "Do nothing; the node never evicts connections", run: Run::Local(client::no_evict), ..BASE },
    Builtin { name: "client|no-touch", arity: 3, syntax: "<ON | OFF>", summary: "Has no effect, because keys have no LRU age", run: Run::Local(client::no_touch), ..BASE },
    Builtin { name: "client|reply", arity: 3, syntax: "<ON | OFF | SKIP>", summary: "Turn replies on or off for this connection, or skip the next reply", run: Run::Local(client::reply), ..BASE },
    Builtin { name: "client|unblock", arity: -3, syntax: "client-id [TIMEOUT | ERROR]", summary: "End the blocked command of a connection to this node", run: Run::Local(client::unblock), ..BASE },
    Builtin { name: "client|help", arity: 2, summary: "Show the subcommands", run: Run::Local(client::help), ..BASE },
];

#[rustfmt::skip]
static COMMAND: &[Builtin] = &[
    Builtin { name: "command|count", arity: 2, summary: "Number of commands", run: Run::Local(command::count), ..SERVER },
    Builtin { name: "command|list", arity: -2, syntax: "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]", summary: "Names of commands", run: Run::Local(command::list), ..SERVER },
    Builtin { name: "command|info", arity: -2, syntax: "[command-name [command-name ...]]", summary: "Details about commands", run: Run::Local(command::info), ..SERVER },
    Builtin { name: "command|docs", arity: -2, syntax: "[command-name [command-name ...]]", summary: "Documentation of commands", run: Run::Local(command::docs), ..SERVER },
    Builtin { name: "command|getkeys", arity: -3, syntax: "command [arg ...]", summary: "The keys in a call", run: Run::Local(command::getkeys), ..SERVER },
    Builtin { name: "command|help", arity: 2, summary: "Show the subcommands", run: Run::Local(command::help), ..SERVER },
];

#[rustfmt::skip]
static CONFIG: &[Builtin] = &[
    Builtin { name: "config|get", arity: -3, syntax: "parameter [parameter ...]", summary: "The values of settings", run: Run::Local(config::get), ..SERVER },
    Builtin { name: "config|set", arity: -4, syntax: "parameter value [parameter value ...]", summary: "Change the settings that a guest declares", run: Run::Local(config::set), ..SERVER },
    Builtin { name: "config|resetstat", arity: 2, summary: "Reset the statistics that INFO shows on this node", run: Run::Local(config::reset_stats), ..SERVER },
    Builtin { name: "config|rewrite", arity: 2, summary: "Not supported: the node never writes its configuration file", run: Run::Local(config::refuse), ..SERVER },
    Builtin { name: "config|help", arity: 2, summary: "Show the subcommands", run: Run::Local(config::help), ..SERVER },
];

#[rustfmt::skip]
static CENSUS: &[Builtin] = &[
    Builtin { name: "pubsub|channels", arity: -2, syntax: "[pattern]", summary: "The channels that have subscribers", run: Run::Local(pubsub::channels::<false>), ..PUBSUB },
    Builtin { name: "pubsub|numsub", arity: -2, syntax: "[channel [channel ...]]", summary: "The number of subscribers of each channel", run: Run::Local(pubsub::subscribers::<false>), ..PUBSUB },
    Builtin { name: "pubsub|numpat", arity: 2, summary: "The number of distinct patterns", run: Run::Local(pubsub::patterns), ..PUBSUB },
    Builtin { name: "pubsub|shardchannels", arity: -2, syntax: "[pattern]", summary: "The shard channels that have subscribers", run: Run::Local(pubsub::channels::<true>), ..PUBSUB },
    Builtin { name: "pubsub|shardnumsub", arity: -2, syntax: "[shardchannel [shardchannel ...]]", summary: "The number of subscribers of each shard channel", run: Run::Local(pubsub::subscribers::<true>), ..PUBSUB },
    Builtin { name: "pubsub|help", arity: 2, summary: "Show the subcommands", run: Run::Local(pubsub::help), ..PUBSUB },
];

#[rustfmt::skip]
static SLOWLOG: &[Builtin] = &[
    Builtin { name: "slowlog|get", arity: -2, syntax: "[count]", summary: "The newest slow commands", run: Run::Node(NodeCommand::SlowLog), ..SERVER },
    Builtin { name: "slowlog|len", arity: 2, summary: "The number of entries", run: Run::Node(NodeCommand::SlowLog), ..SERVER },
    Builtin { name: "slowlog|reset", arity: 2, summary: "Remove all entries", run: Run::Node(NodeCommand::SlowLog), ..SERVER },
    Builtin { name: "slowlog|help", arity: 2, summary: "Show the subcommands", run: Run::Local(slowlog::help), ..SERVER },
];

#[rustfmt::skip]
static CLUSTER: &[Builtin] = &[
    Builtin { name: "cluster|info", arity: 2, summary: "Whether the ring has hash slots", ..SLOTS },
    Builtin { name: "cluster|slots", arity: 2, summary: "List the hash slot ranges and the node that serves each", ..SLOTS },
    Builtin { name: "cluster|shards", arity: 2, summary: "List the hash slots of each node", ..SLOTS },
    Builtin { name: "cluster|nodes", arity: 2, summary: "The nodes and their slots, as text", ..SLOTS },
    Builtin { name: "cluster|myid", arity: 2, summary: "The id of this node", ..SLOTS },
    Builtin { name: "cluster|keyslot", arity: 3, syntax: "key", summary: "The slot of a key", ..SLOTS },
];
