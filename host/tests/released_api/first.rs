//! Names every public item of release 0.1.0, and every method that has no type parameter. This file
//! compiles only while they all exist.

use std::sync::Arc;

use vnode_host::cluster::Greeter;
use vnode_host::coordinator::Coordinator;
use vnode_host::executor::Executor;
use vnode_host::executor::about::About;
use vnode_host::executor::slow::{Loan, Pool};
use vnode_host::store::Acknowledge;

items! {
    vnode_host { cluster ring }
    vnode_host::bench { Fault }
    vnode_host::cli { Invocation parse Cli Color Command Format Global Session Exit Failure
        exit_of render }
    vnode_host::cli::guest { Inspection Doors }
    vnode_host::config { Config Limits GuestSource ServiceSettings N_MAX Replication Demands
        HashId StorageKind SyncMode LogFormat Origin Layers ConfigError Kind FileContents
        SETTINGS Setting setting }
    vnode_host::conformance { Finding Outcome check }
    vnode_host::coordinator { Limits Stamps Coordinator Route }
    vnode_host::coordinator::carry { carry }
    vnode_host::coordinator::complaints { tell }
    vnode_host::coordinator::coverage { Part }
    vnode_host::coordinator::entropy { exchange }
    vnode_host::coordinator::front { Front }
    vnode_host::coordinator::healing { Healing }
    vnode_host::coordinator::hints { Hint hand_back }
    vnode_host::coordinator::holdings { Holdings }
    vnode_host::coordinator::problems { Problem verdict }
    vnode_host::coordinator::reaping { reap }
    vnode_host::coordinator::repair { fill }
    vnode_host::coordinator::resize { KeepRing Resizing tend }
    vnode_host::coordinator::rollouts { Gate drive nodes news }
    vnode_host::coordinator::schemas { keep_up }
    vnode_host::coordinator::shadows { Asked }
    vnode_host::coordinator::swap { PAUSE_BUCKETS_US Pauses }
    vnode_host::coordinator::trace { Step Trace traced with_steps steps_of sign signed
        first_word }
    vnode_host::coordinator::transfer_status { ClusterTransfers TransferState TransferStatus }
    vnode_host::coordinator::transfers { Kind Phase Which Amount Transfer Limits Transfers
        Totals }
    vnode_host::coordinator::versions { follow }
    vnode_host::coordinator::wishes { Wishes Wished }
    vnode_host::data_dir { Identity DataDirError DataDir }
    vnode_host::descriptor { Descriptor Quorum CommandSpec CommandKind KeyRange Aggregate
        MergePolicy DescriptorError COMMANDS_MAX }
    vnode_host::descriptor::changes { Changes Changed }
    vnode_host::executor { Executor Connections Arriving Inbox Message }
    vnode_host::executor::about { About }
    vnode_host::executor::load { first_with_time }
    vnode_host::executor::seats { NO_SEAT SeatView Seats }
    vnode_host::executor::slow { PageRequest Given Work Loan Pool }
    vnode_host::http { serve router }
    vnode_host::http::join { peer_address }
    vnode_host::library { LibraryError Library }
    vnode_host::metrics { CommandTotals Metrics classic resident_bytes peak_bytes }
    vnode_host::net { TcpListener TcpStream }
    vnode_host::node { NodeError Shared Addresses Node run BUILT_IN GuestError component inspect
        }
    vnode_host::resp { Protocol }
    vnode_host::resp::builtin { Builtin Gate NodeCommand Next After dispatch unknown_command
        wrong_arity TABLE }
    vnode_host::resp::catalog { Target GuestCommand Catalog }
    vnode_host::resp::codec { REQUEST_BYTES_MAX Limits Progress ProtocolError TooBig Args Words
        parse Skip }
    vnode_host::resp::facts { PasswordCheck Facts Counters CommandCounters ClusterCounters
        GuestCounters }
    vnode_host::resp::session { Session ClientInfo }
    vnode_host::resp::value { Value }
    vnode_host::resp::wire { DEPTH_MAX ReplyLimits ReplyError check transcode is_code }
    vnode_host::resp::write { simple ok error int count bulk nil boolean double big_number
        verbatim array set map }
    vnode_host::stats { EVERY Sample ServiceSample Stats keep }
    vnode_host::store { KEY_BYTES_MAX OBJECT_BYTES_MAX BATCH_BYTES_MAX RowKey Commit Dot Stats
        Scan Page Ahead Visit Store Acknowledge Verdict Batch Change Changes Liveness Mark
        DiskSettings Durability Durable Engine Health StoreError }
    vnode_host::vnode { Vnode Figures Ran Call }
    vnode_host::vnode::call { Call Party run_together }
    vnode_host::vnode::comparison { Comparison Seen Standing Command }
    vnode_host::vnode::edition { Edition Counters }
    vnode_host::vnode::failure { Failure }
    vnode_host::vnode::replica { DONE Fetched fetched Summed leaves listed page page_checksum
        is_done done }
    vnode_host::vnode::request { Consistency Work Held Request LinkEnd Entrusted Entruster
        ReplyTo Replies Written HeldReplies Looked Reply }
    vnode_host::vnode::service { Service CommandStats Ended DURATION_BUCKETS_US }
    vnode_host::vnode::words { Words }
    vnode_host::wasm { GuestError sanitize_refusal CompileCache Engine Limits Frames Guest
        LoadError digest_of interface CoveragePage Done Hook Instance TypedCommand Answer Effect
        Effects FrameHead FrameWriter answers Refusal Compared Digests Placement Scope
        VnodeState Written Schemas Values }
    vnode_ring { ClaimError Claimer Cure Safety Spread claim safety CoverageError CoveragePlan
        CoverageVnode coverage_plan partial_coverage_plan HashId KeyHash IndexError PartitionId
        RingSize Change Staged TransferLimits Move NotPlanId Plan PlanId Resize ResizeError
        ResizeEvent ResizeStage ClusterId ClusterMap MapError MapEvent NotClusterId Transfer
        Addresses Card GuestCard Member MemberStatus WEIGHT Actor CONTEXT_ACTORS_MAX
        ClientContext Context Dot FIRST_SCHEMA Hlc Merged Object ObjectError ObjectRef
        VERSIONS_MAX Version VersionRef encode_successor merge_encoded Replica ReplicaKind
        preflist preflist_from primaries Answer Collector Outcome Quorum QuorumError Requirement
        Shortage NodeName Ring RingError Order Release Rollout RolloutError RolloutEvent Stage
        Terms Versions Split LEAVES Leaves Tree TreeError TreeRow Holder Place REPLICAS_MAX Role
        View }
    vnode_ring::claim { Claimer ClaimError claim Cure Safety Spread safety }
    vnode_ring::coverage { CoverageVnode CoveragePlan CoverageError coverage_plan
        partial_coverage_plan }
    vnode_ring::etf { Term term_to_binary hash_pair }
    vnode_ring::hash { KeyHash HashId }
    vnode_ring::index { GENERATIONS IndexError RingSize PartitionId }
    vnode_ring::map { MEMBERS_MAX Transfer ClusterMap MapEvent MapError ClusterId NotClusterId }
    vnode_ring::map::change { Change Staged }
    vnode_ring::map::limits { TransferLimits }
    vnode_ring::map::plan { PlanId NotPlanId Move Plan }
    vnode_ring::map::resize { Resize ResizeStage ResizeEvent ResizeError }
    vnode_ring::member { WEIGHT MemberStatus Addresses GuestCard Card Member }
    vnode_ring::object { VERSIONS_MAX FIRST_SCHEMA ObjectError Version Object Hlc Actor
        CONTEXT_ACTORS_MAX ClientContext Context Dot ObjectRef VersionRef encode_successor
        Merged merge_encoded }
    vnode_ring::preflist { Replica ReplicaKind primaries preflist preflist_from }
    vnode_ring::quorum { Quorum Requirement QuorumError Answer Outcome Shortage Collector }
    vnode_ring::ring { RingError NodeName Ring }
    vnode_ring::rollout { Release Terms Stage RolloutEvent Rollout Order RolloutError Versions }
    vnode_ring::rollout::gate { DURATION_BUCKETS_US Sample Baseline Thresholds Verdict judge }
    vnode_ring::rollout::shadow { Tally Difference Side Compared Expected breach slower Patience
        Pace }
    vnode_ring::rollout::times { Times }
    vnode_ring::split { Split }
    vnode_ring::tree { LEAVES TreeError TreeRow Leaves Tree }
    vnode_ring::view { REPLICAS_MAX Role Place Holder View }
    vnode_cluster { Cluster ClusterError Founding Greeter ProposeError Vnodes failpoint fails }
    vnode_cluster::cluster { ClusterError Vnodes Cluster Founding Greeter ProposeError }
    vnode_cluster::damping { FLAP_WINDOW STAY_UP_FIRST STAY_UP_MAX UNHEARD_UP_FOR Sight Unheard
        Damping }
    vnode_cluster::driver { publish tend tend_voters }
    vnode_cluster::events { Event Feed }
    vnode_cluster::failpoint { arm failpoint fails }
    vnode_cluster::hello { DIAL_TIMEOUT HELLO_TIMEOUT Me DialError Dialled dial GreetError greet
        }
    vnode_cluster::join { JoinError OtherReplicas ring_at }
    vnode_cluster::link { HEARTBEAT SILENCE_MAX IN_FLIGHT_MAX SERVED_MAX QUEUE_BYTES_MAX
        BoxFuture RequestHandler MessageHandler Ended CallError Link serve }
    vnode_cluster::liveness { PROBE_EVERY PROBE_ANSWER SUSPECT_FOR GONE_FOR ANNOUNCE_EVERY
        Identity Liveness }
    vnode_cluster::net { TcpListener TcpStream OwnedReadHalf OwnedWriteHalf }
    vnode_cluster::peers { ACCEPTED_MAX PeerError ConnectionHandler Doors Peers Verdict }
    vnode_cluster::raft { HEARTBEAT_MS ELECTION_MIN_MS ELECTION_MAX_MS SNAPSHOT_SEND_MS
        SNAPSHOT_CHUNK_BYTES SNAPSHOT_EVERY_ENTRIES ENTRIES_KEPT ENTRIES_BEHIND_MAX
        ENTRIES_PER_MESSAGE_MAX ENTRIES_PURGED_MIN Raft LogId Vote Entry Membership SnapshotMeta
        StorageError Written WriteError Boxed Peer config ConsensusError Consensus Proposal }
    vnode_cluster::raft::era { Fence }
    vnode_cluster::raft::log { LOG_FILE LogError Log }
    vnode_cluster::raft::machine { OpenError open Machine Builder }
    vnode_cluster::raft::network { Network Link answer }
    vnode_cluster::raft::recover { RecoverError Recovered }
    vnode_cluster::raft::runtime { seed_this_thread ThreadRandom Runtime }
    vnode_cluster::raft::voters { VOTERS_MAX VOTER_UNREACHABLE_MAX Contact Member Seats Change
        next_change }
    vnode_cluster::recovery { RecoveryError Recovered recover }
    vnode_cluster::stream { PeerStream }
    vnode_cluster::tls { CA_FILE CERTIFICATE_FILE KEY_FILE URI_SCHEME ANY_NODE TlsError Tls }
    vnode_cluster::wire { PROTOCOL HELLO_BYTES_MAX CONTROL_BYTES_MAX BODY_BYTES_MAX
        LIVENESS_BYTES_MAX WireError Purpose Hello Answer Message put_hello put_answer
        put_message protocol_of hello answer message read_frame }
    guest_sdk { Bytes Command Context Identity Replica Error Result Format Reply Aggregate
        CommandSpec Keys Kind Quorum any coverage coverage_write each read write check Lifecycle
        Merge MergeFn Migrate Page Vnode prelude bindings lifecycle_bindings migration_bindings
        }
    guest_sdk::batch { run }
    guest_sdk::door { Instance Export describe init handle coverage merge migrate }
    guest_sdk::log { Level write debug error info trace warn }
    guest_sdk::store { Row Scan Projection Object get get_int put delete scan count get_object
        put_object }
    guest_sdk::testing { Door TestVnode sorted Words }
}

methods! {
    vnode_host::cli::Invocation { node colours execute }
    vnode_host::cli::Session { new }
    vnode_host::config::Demands { named }
    vnode_host::config::Config { resolve origin node_name advertised data_dir executor_count
        service_replication service_timeout }
    vnode_host::config::Replication { narrowed }
    vnode_host::config::GuestSource { parse }
    vnode_host::coordinator::Coordinator { new services service ring_size view views library
        limits inboxes seats seat executor_of drain is_draining front consistency healing pauses
        next_id next_ids now_ms steady_ms is_idle call call_traced has_rows held stream hints
        kept holdings serves problems tell_of_traps repair replicas resizing gate route
        begin_shadow end_shadow shadow shadowed cluster_transfers open_versions vnode assigned
        check_version add_version keep_versions vnodes_of wished }
    vnode_host::coordinator::front::Front { new at_size ring_size catalog edition spec
        consistency check_active }
    vnode_host::coordinator::healing::Healing { read_repaired handed_back exchanged reaped
        reaped_tombstones counts }
    vnode_host::coordinator::hints::Hint { which }
    vnode_host::coordinator::shadows::Asked { is_open }
    vnode_host::coordinator::swap::Pauses { counts }
    vnode_host::coordinator::trace::Step { write }
    vnode_host::coordinator::trace::Trace { answer sign }
    vnode_host::coordinator::transfers::Kind { as_str }
    vnode_host::coordinator::transfers::Phase { as_str }
    vnode_host::coordinator::transfers::Which { ownership }
    vnode_host::coordinator::transfers::Transfer { done_ratio rate eta is_running }
    vnode_host::coordinator::transfers::Transfers { new limits paused own_limits set_own_limits
        set_cluster_limits all incoming totals count oldest_wait is_due begin await_up enter
        share explain moved wait cursor rest hold fail hurry finish forget_all_but forget
        receive received }
    vnode_host::coordinator::wishes::Wishes { over }
    vnode_host::data_dir::DataDir { open name_of identity path store_path guests_path
        cluster_path cache_path brought_cache }
    vnode_host::descriptor::Descriptor { check command }
    vnode_host::descriptor::CommandSpec { is_as takes looks covers writes key_positions calls }
    vnode_host::descriptor::changes::Changes { new }
    vnode_host::executor::about::About { next_client }
    vnode_host::executor::Arriving { new }
    vnode_host::executor::Inbox { connected traffic connect send }
    vnode_host::executor::Executor { connections submit }
    vnode_host::executor::seats::Seats { new place views idle }
    vnode_host::executor::slow::Pool { start }
    vnode_host::library::Library { new load keep take_in open read bytes_max retain }
    vnode_host::metrics::CommandTotals { of add calls }
    vnode_host::metrics::Metrics { new text }
    vnode_host::node::Node { start shared started_in is_new_directory wait drain }
    vnode_host::resp::builtin::NodeCommand { asks_vnodes }
    vnode_host::resp::catalog::Catalog { new services find guest has_short_name }
    vnode_host::resp::codec::ProtocolError { reply }
    vnode_host::resp::codec::Args { spans of }
    vnode_host::resp::codec::Words { new len is_empty get iter skip to_vec }
    vnode_host::resp::codec::Skip { over feed }
    vnode_host::resp::facts::Facts { now_ms }
    vnode_host::resp::session::Session { new protocol sends_reply }
    vnode_host::resp::value::Value { ok parse encode to_json as_str }
    vnode_host::stats::Stats { since last_commands }
    vnode_host::store::Acknowledge { hurry verdict verdict_for changed disk_changed
        wait_for }
    vnode_host::store::Liveness { delta }
    vnode_host::store::Batch { new clear mark truncate forget len is_empty put pass_on remove
        changes as_bytes }
    vnode_host::store::Changes { new is_whole }
    vnode_host::store::Engine { memory disk open open_all partitions forget durable acknowledge
        health disk_bytes close }
    vnode_host::vnode::call::Call { is_full }
    vnode_host::vnode::Vnode { shares runs_like watch_changes ignore_changes rows_from
        rows_changed confirm_changed take_in drop_rows take_over withhold terminate hear start
        resting rest service edition figures note run join run_one cover expect start_shadow
        end_shadow }
    vnode_host::vnode::comparison::Comparison { new is_over seen standing }
    vnode_host::vnode::comparison::Seen { total }
    vnode_host::vnode::edition::Edition { version digest command position comparable consistency
        is_typed set_typed counters stats }
    vnode_host::vnode::edition::Counters { coverage of sample }
    vnode_host::vnode::failure::Failure { of_guest of_answer of_store passes ended code write }
    vnode_host::vnode::request::Consistency { single within of_write of_read write_words
        read_words looks }
    vnode_host::vnode::request::Work { only_shows may_repeat brings is_named runs }
    vnode_host::vnode::request::Held { to_bytes from_bytes }
    vnode_host::vnode::request::Request { copy hash_of replicates is_late }
    vnode_host::vnode::request::ReplyTo { sender }
    vnode_host::vnode::request::HeldReplies { add are_left take_back }
    vnode_host::vnode::request::Replies { rest_on answer fail is_empty }
    vnode_host::vnode::service::Service { new name first edition editions retain add beside
        counters commands command_number n has_lifecycle }
    vnode_host::vnode::service::CommandStats { count }
    vnode_host::vnode::words::Words { new push one len is_empty get args iter bytes }
    vnode_host::wasm::CompileCache { open folder keep path }
    vnode_host::wasm::Engine { new limits }
    vnode_host::wasm::Frames { shown }
    vnode_host::wasm::Guest { load descriptor keep_last_write digest bytes imports exports
        has_batch has_lifecycle migrates stores_from reply_limits limits engine join }
    vnode_host::wasm::Instance { start start_within state rows into_state memory_bytes has_batch
        serves_any terminate hear handle_batch handle coverage }
    vnode_host::wasm::GuestError { backtrace }
    vnode_host::wasm::FrameWriter { clear bytes truncate values unsent }
    vnode_host::wasm::Effects { is_empty }
    vnode_host::wasm::Refusal { is_overrun code }
    vnode_host::wasm::Placement { hash_of }
    vnode_host::wasm::VnodeState { new set_guest placement ring_size partition node store actor
        set_shared allow allow_values waited begin roll_back set_scope read_committed staged
        unstage forget_staged stage commit drop_rows last_commit committed check_write
        watch_changes ignore_changes take_changed confirm_changed rehearsal without_rows
        trade_rows as_stored rehearsed left digest compare page forget reap tombstones merge
        leaves leaf }
    vnode_host::wasm::Schemas { set_ceiling take_older }
    vnode_host::wasm::Values { new bring_up }
    vnode_ring::hash::KeyHash { prefix }
    vnode_ring::hash::HashId { hash }
    vnode_ring::index::RingSize { new next_generation of_generation generation get partitions at
        contains partition after first_replica range_of hash_range index_decimal index_hex }
    vnode_ring::index::PartitionId { from_id id generation number }
    vnode_ring::map::ClusterMap { new found cluster epoch n ring members member transfers
        transfer_limits versions resize assigned staged future_owners claimers plan apply
        undone_by flips }
    vnode_ring::map::change::Change { by }
    vnode_ring::map::limits::TransferLimits { or }
    vnode_ring::map::plan::Plan { commit }
    vnode_ring::map::resize::ResizeStage { word }
    vnode_ring::map::resize::Resize { split is_filling has_filled is_left }
    vnode_ring::member::MemberStatus { may_become claims }
    vnode_ring::object::Version { as_ref }
    vnode_ring::object::Object { context versions put supersede merge live live_versions
        is_deleted keep_latest merge_latest encode decode }
    vnode_ring::object::Hlc { next millis }
    vnode_ring::object::Context { covers seq insert join descends is_empty len dots }
    vnode_ring::object::ClientContext { to_token from_token }
    vnode_ring::object::ObjectRef { parse versions_len versions single hlc is_deleted is_live
        covers seq context to_object supersedes digest }
    vnode_ring::preflist::ReplicaKind { is_primary }
    vnode_ring::quorum::Quorum { check wanted }
    vnode_ring::quorum::Collector { new answer outcome quorum got missing answer_of asked
        answered all_answered }
    vnode_ring::ring::NodeName { new as_str }
    vnode_ring::ring::Ring { single new size hash epoch owners owner is_owner partitions_of
        nodes letters }
    vnode_ring::rollout::Stage { is_over }
    vnode_ring::rollout::Release { leads_back_to }
    vnode_ring::rollout::Rollout { preview moved shadowed order moved_in has_reported
        has_component has_begun stages_left }
    vnode_ring::rollout::gate::Sample { and without_durations p99_us }
    vnode_ring::rollout::gate::Baseline { since }
    vnode_ring::rollout::Order { new }
    vnode_ring::rollout::shadow::Tally { and }
    vnode_ring::rollout::shadow::Compared { and }
    vnode_ring::rollout::shadow::Expected { has }
    vnode_ring::rollout::shadow::Patience { fail succeed is_over }
    vnode_ring::rollout::shadow::Pace { new take }
    vnode_ring::rollout::times::Times { add and count mean within }
    vnode_ring::rollout::Versions { current rollout under_way past at_hand ceiling assigned }
    vnode_ring::split::Split { new doubles sources heirs heir heir_of_range owners_after
        owners_before }
    vnode_ring::tree::Leaves { root differing encode decode }
    vnode_ring::tree::Tree { new building is_complete leaves root live leaf_range update advance
        scanned finish leaf }
    vnode_ring::view::Role { word }
    vnode_ring::view::Holder { is_primary }
    vnode_ring::view::View { new presuming unheard me map ring is_up is_seen claimant nodes
        my_position is_here holders preferred coordinator place owns node_at }
    vnode_cluster::cluster::Cluster { open maps map me peers feed claimant voters ask_vnodes
        view first_view next_incarnation propose join awaits has_joined is_joining
        give_up_joining is_forgotten check_replicas }
    vnode_cluster::cluster::Greeter { new open_requests }
    vnode_cluster::damping::Damping { saw restarted settle due seen sight }
    vnode_cluster::events::Feed { add since last }
    vnode_cluster::hello::Me { new name cluster tls set_cluster hello }
    vnode_cluster::link::Link { open call tell ended }
    vnode_cluster::liveness::Liveness { start hear sight leave }
    vnode_cluster::peers::Peers { new me set_address remove nodes is_open is_broken set_down
        call tell serve }
    vnode_cluster::raft::Consensus { begin write maps leader leads agreed_voters voters nodes
        votes number }
    vnode_cluster::raft::log::Log { open create purged }
    vnode_cluster::raft::machine::Machine { maps voters }
    vnode_cluster::raft::network::Network { new }
    vnode_cluster::stream::PeerStream { plain socket }
    vnode_cluster::tls::Tls { load }
    guest_sdk::Bytes { into_vec int text }
    guest_sdk::Command { name words context get bytes text int float rest keys is wrong_arity
        unknown }
    guest_sdk::Error { syntax not_an_integer overflow code message }
    guest_sdk::Reply { ok nil int count items as_bytes }
    guest_sdk::CommandSpec { arity key keys prefix blind syntax summary sum concat all_ok cursor
        n r w takes writes covers key_positions }
    guest_sdk::testing::TestVnode<ping::Ping> { new with through restart set_now rows merge_from }
}

/// These two have gained type parameters, and must accept the released arguments.
fn _calls(
    coordinator: Arc<Coordinator>,
    about: Arc<About>,
    acknowledge: Acknowledge,
    (pool, loan): (Pool, Loan),
    greeter: Arc<Greeter>,
) -> impl Future<Output = ()> {
    pool.lend(loan);
    Executor::run(0, coordinator, about, acknowledge, pool, greeter)
}
