//! Queues: a procedure that the host runs for each item, within limits that hold across the
//! cluster. Needs the feature `app` and host 0.1.4. Only a real node runs queues, so test them with
//! `testing::RealNode`.
//!
//! ```
//! use guest_sdk::app::prelude::*;
//!
//! queues! {
//!     const QUEUES;
//!
//!     /// Summarise a ticket
//!     #[queue(concurrency = 2, per_minute = 30)]
//!     async fn summaries(ticket: u64) -> Result<String> {
//!         Ok(format!("ticket {ticket} is about a printer"))
//!     }
//! }
//!
//! async fn summarise(request: Request) -> Result<Response> {
//!     let options = queue::Options::new().key("acme");
//!     Response::json(&summaries::push_with(options, request.param::<u64>("id")?).await?)
//! }
//!
//! app! {
//!     pub struct Desk as "desk" = App::new()
//!         .queues(&[QUEUES])
//!         .routes(routes![POST "/tickets/{id}/summary" => summarise]);
//! }
//! ```

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Result;
use crate::app::Procedure;
use crate::app::values::decode_reply;
use crate::effects::{Call, milliseconds};
use crate::procedure::Pending;

/// Defines [queues](mod@crate::queue), and a constant that lists them for
/// [`App::queues`](crate::app::App::queues).
///
/// The options of `#[queue(…)]` are the methods of [`Limits`]. The function runs as an internal
/// procedure, at least once for each item. Its name becomes a type with these functions, whose
/// calls a procedure awaits, a command sends, and a workflow takes as steps:
///
/// | Function | Result |
/// |---|---|
/// | `push(args…)`, `push_with(options, args…)` | the id of the item |
/// | `status(id)` | its [`Status`], if it exists |
/// | `cancel(id)` | false if nothing was left to cancel |
#[macro_export]
macro_rules! queues {
    (
        $visibility:vis const $list:ident;
        $(
            #[doc = $summary:literal]
            $(#[doc = $more:literal])*
            #[queue $(($($limit:ident = $value:expr),* $(,)?))?]
            $scope:vis async fn $name:ident($($arg:ident: $type:ty),* $(,)?)
                -> $result:ty $body:block
        )+
    ) => {
        /// The queues of this module, for `App::queues`.
        $visibility const $list: &[$crate::queue::Queue] = &[$($crate::queue::Queue {
            procedure: $name::PROCEDURE,
            limits: || $crate::queue::Limits::default() $($(.$limit($value))*)?,
        }),+];

        $(
            #[doc = $summary]
            $(#[doc = $more])*
            #[allow(non_camel_case_types, reason = "it has the name of its function")]
            $scope enum $name {}

            #[allow(dead_code, reason = "a guest may need only some of the calls")]
            impl $name {
                const PROCEDURE: $crate::app::Procedure = {
                    $crate::procedures! {
                        const ONE;

                        #[doc = $summary]
                        #[procedure(internal)]
                        async fn $name($($arg: $type),*) -> $result $body
                    }
                    ONE[0]
                };

                /// Adds an item, and returns its id.
                $scope fn push(
                    $($arg: impl $crate::app::values::Argument<$type>),*
                ) -> $crate::procedure::Pending<String> {
                    Self::push_with($crate::queue::Options::new() $(, $arg)*)
                }

                /// Like `push`, with an id, a key, a delay or a priority.
                $scope fn push_with(
                    options: $crate::queue::Options
                    $(, $arg: impl $crate::app::values::Argument<$type>)*
                ) -> $crate::procedure::Pending<String> {
                    let args = vec![$($crate::app::values::Argument::<$type>::encode(&$arg)),*];
                    $crate::queue::push($crate::entity!(@name $name), options, args)
                }

                /// Reads the state of an item. A live query may call this.
                $scope fn status(id: &str) -> $crate::procedure::Pending<
                    Option<$crate::queue::Status<<$result as $crate::app::values::Returns>::Value>>,
                > {
                    $crate::queue::call("QUEUE.STATUS", $crate::entity!(@name $name), id)
                }

                /// Cancels an item, and aborts it if it runs.
                $scope fn cancel(id: &str) -> $crate::procedure::Pending<bool> {
                    $crate::queue::call("QUEUE.CANCEL", $crate::entity!(@name $name), id)
                }
            }
        )+
    };
    ($($other:tt)*) => {
        compile_error!(
            "write `const QUEUES;`, and then each queue as `/// Summary`, \
             `#[queue(concurrency = 2)]` and `async fn name(arg: Type) -> Result<Type> { … }`"
        );
    };
}

/// One queue of [`queues!`](crate::queues).
#[derive(Clone, Copy, Debug)]
pub struct Queue {
    #[doc(hidden)]
    pub procedure: Procedure,
    #[doc(hidden)]
    pub limits: fn() -> Limits,
}

/// Defines methods that each set one member of a JSON object.
macro_rules! setters {
    ($($(#[$doc:meta])+ $name:ident($type:ty) => $member:literal $convert:expr;)+) => {$(
        $(#[$doc])+
        pub fn $name(mut self, value: $type) -> Self {
            self.0.insert($member.into(), $convert(value).into());
            self
        }
    )+};
}

/// The limits of a queue. The host checks them and has their defaults.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Limits(Map<String, Value>);

impl Limits {
    setters! {
        /// How many items run at once, in the whole cluster. The default is 10.
        concurrency(u32) => "concurrency" u64::from;
        /// How many items with the same key run at once.
        per_key(u32) => "perKey" u64::from;
        /// How many attempts start in any second. Retries count too.
        per_second(u32) => "perSecond" u64::from;
        /// How many attempts start in any minute.
        per_minute(u32) => "perMinute" u64::from;
        /// How many attempts start in any hour.
        per_hour(u32) => "perHour" u64::from;
        /// How many attempts start in any 24 hours.
        per_day(u32) => "perDay" u64::from;
        /// After how many failed attempts an item fails. The default is 1.
        attempts(u32) => "attempts" u64::from;
        /// The delay after the first failed attempt, which then doubles. The default is a second.
        first_delay(Duration) => "firstDelayMs" milliseconds;
        /// The longest such delay. The default is a minute.
        max_delay(Duration) => "maxDelayMs" milliseconds;
        /// How long a completed or cancelled item is kept. The default is a day.
        retention(Duration) => "retentionMs" milliseconds;
        /// `host status` reports the queue once an item has waited this long, by default 15
        /// minutes.
        late_after(Duration) => "lateAfterMs" milliseconds;
    }

    pub(crate) fn into_json(self) -> String {
        Value::Object(self.0).to_string()
    }
}

/// The options of a push.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Options(Map<String, Value>);

impl Options {
    /// No options.
    pub fn new() -> Options {
        Options::default()
    }

    setters! {
        /// Deduplicates: the push is dropped if an item with this id is pending, or has completed
        /// and is still retained.
        id(&str) => "id" String::from;
        /// Groups items, for example by tenant. Groups take turns. Items without a key form one.
        key(&str) => "key" String::from;
        /// The item starts no earlier than this.
        delay(Duration) => "delayMs" milliseconds;
        /// From -100 to 100. Higher ones start first. The default is 0.
        priority(i8) => "priority" i64::from;
    }
}

/// How far an item has come.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(rename = "ItemStatusOf{T}")]
pub struct Status<T> {
    /// Its state.
    pub state: State,
    /// The number of attempts that have begun.
    pub attempts: u32,
    /// What it has returned, once it has completed.
    pub result: Option<T>,
    /// The code and the message of its last failed attempt, unless it has completed.
    pub error: Option<String>,
}

/// The state of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ItemState")]
pub enum State {
    /// It waits for its time, after a push with a delay or a failed attempt.
    Delayed,
    /// It waits for the limits to let it start.
    Waiting,
    /// Its procedure runs.
    Running,
    /// Its procedure has returned a value.
    Completed,
    /// It has used up its attempts.
    Failed,
    /// It was cancelled.
    Cancelled,
}

#[doc(hidden)]
pub fn push(queue: &str, options: Options, args: Vec<Result<Vec<u8>>>) -> Pending<String> {
    let first = [
        format!("queue:{queue}"),
        Value::Object(options.0).to_string(),
    ];
    let words = first.into_iter().map(|word| Ok(word.into_bytes()));
    let args: Result<_> = words.chain(args).collect();
    let command = format!("{queue}.PUSH");
    Pending::command(args.map(|args| Call { command, args }), decode_reply)
}

#[doc(hidden)]
pub fn call<T: DeserializeOwned>(command: &str, queue: &str, id: &str) -> Pending<T> {
    let call = Call::new(command).arg(format!("queue:{queue}")).arg(id);
    Pending::command(Ok(call), decode_reply)
}
