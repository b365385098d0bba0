//! The API of the releases from 0.1.1 on, recorded by tests/upgrade/record_api.py.

items! {
    guest_sdk { Aggregate Bytes Command CommandSpec Consistency Context Details Error Format
        Identity Keys Kind Lifecycle Merge MergeFn Migrate Page Quorum Replica Reply Result Vnode
        any args caller commands config coverage coverage_write each effects export log prelude read
        store testing write app context entity identity json procedure procedures record routes
        schemars server table web workflow workflows files indexes job }
    guest_sdk::app { App Commands Entity Policy Procedure Route Workflow prelude }
    guest_sdk::app::prelude { AnyIndex App Entity Error Index Page Pending Record Request Response
        Result Table app config context effects entity identity join join_all log procedures record
        routes store workflow workflows AnySharedIndex SharedIndex SharedPage atomic consistent
        indexes job }
    guest_sdk::app::prelude::config { all get parse }
    guest_sdk::app::prelude::context { now_ms random }
    guest_sdk::app::prelude::effects { Call Http call_http cancel_http cancel_timer publish
        repeat_timer send send_to set_timer start_http wait delete_file schedule_timer }
    guest_sdk::app::prelude::identity { User hash_password hmac optional_user sign_token
        sign_token_with user verify_hmac verify_hmac_hex verify_password revoke_tokens }
    guest_sdk::app::prelude::job { Job cancel show start }
    guest_sdk::app::prelude::log { Level write }
    guest_sdk::app::prelude::store { Lifetime Object Projection Range Row Scan count deadline delete
        get get_int get_object private_prefix put put_for put_object scan }
    guest_sdk::app::prelude::workflow { Retry State Status Step Winner cancel event http patched
        race signal sleep status step continue_as_new }
    guest_sdk::args { Arg Args Count Key }
    guest_sdk::caller { name }
    guest_sdk::config { all get parse }
    guest_sdk::context { now_ms random }
    guest_sdk::effects { Call Http call_http cancel_timer publish repeat_timer send send_to
        set_timer wait cancel_http start_http delete_file schedule_timer }
    guest_sdk::files { FileInfo NewFile Part Parts UploadUrl info open open_range parts remove
        respond url }
    guest_sdk::identity { User hash_password hmac optional_user sign_token sign_token_with user
        verify_hmac verify_hmac_hex verify_password revoke_tokens }
    guest_sdk::job { Job cancel show start }
    guest_sdk::json { Json decode encode get put }
    guest_sdk::log { Level write }
    guest_sdk::prelude { Bytes Command CommandSpec Consistency Error Identity Lifecycle Merge
        Migrate Page Projection Reply Result Vnode any caller config coverage coverage_write each
        effects log read store write }
    guest_sdk::prelude::caller { name }
    guest_sdk::prelude::config { all get parse }
    guest_sdk::prelude::effects { Call Http call_http cancel_timer publish repeat_timer send send_to
        set_timer wait cancel_http start_http delete_file schedule_timer }
    guest_sdk::prelude::log { Level write }
    guest_sdk::prelude::store { Lifetime Object Projection Range Row Scan count deadline delete get
        get_int get_object private_prefix put put_for put_object scan }
    guest_sdk::procedure { Pending call join join_all Calls Winner atomic attempt consistent
        disconnected race sleep }
    guest_sdk::server { Event Server Setting clear count database is_single order range_prefix
        select stored_bytes swap wait_with }
    guest_sdk::store { Lifetime Object Projection Range Row Scan count deadline delete get get_int
        get_object private_prefix put put_for put_object scan }
    guest_sdk::table { AnyIndex Index Page Query Record SortKey Table AnySharedIndex Found
        SharedIndex SharedPage SharedQuery }
    guest_sdk::testing { Door TestVnode Words set_caller set_config sorted OtherServices Endpoint
        Limits TestNode }
    guest_sdk::web { Request Response Body Fetched Writer fetch fetch_with }
    guest_sdk::workflow { Retry State Status Step Winner cancel event http patched race signal sleep
        status step continue_as_new }
    vnode { Call Figures Ran Vnode args backup call caller cold comparison failure guard
        guest_version origin refuse_late replica request seed seeds service strong tag tasks trace
        transaction }
    vnode::args { CommandArgs }
    vnode::backup { BackupAnswer BackupRequest }
    vnode::call { BatchMember Call run_together }
    vnode::caller { attach }
    vnode::cold { Load Waiting }
    vnode::comparison { Command Comparison Seen Standing }
    vnode::failure { Failure }
    vnode::guard { Assignment Guard GuardState undo }
    vnode::guard::undo { Undo UndoLog }
    vnode::guest_version { Counters GuestVersion }
    vnode::origin { Origin receipt_of timeout_of_wait }
    vnode::replica { DONE Fetched INCOMPLETE Summed done fetch_header fetched fetched_tags is_done
        leaves listed page page_checksum split_fetched }
    vnode::request { Consistency Detour Entrusted Entruster Given Held HeldReplies LinkEnd Looked
        Replies Reply ReplyTo Request Work Written }
    vnode::seeds { mix share_among_replicas }
    vnode::service { CommandStats DURATION_BUCKETS_US Ended GuestStats RangeOperation RangeTotals
        Service ServiceSpec TaskCounters TaskOutcome settings traffic }
    vnode::service::settings { from_flags }
    vnode::service::traffic { OVERSHOOT_MAX Outcomes Traffic outcome_of }
    vnode::strong { Event Exchange Status coordination }
    vnode::strong::coordination { Conditions Coordination Identity Layout PATIENCE }
    vnode::tag { TagDigest query }
    vnode::tasks { TaskRequest listing_of }
    vnode::trace { Step Trace first_word is_error sign signed steps_of traced untraced with_steps }
    vnode::transaction { Transaction }
    vnode_access { AUDIT AccessControl Caller Counts Credentials Forbidden LoginError Resource Role
        Sessions secret }
    vnode_access::secret { PASSWORD_BYTES_MAX SecretError hash_password new_token }
    vnode_api { backup changes cluster command differences node observe plan problem ring rollout
        service shadow tasks transfers users effects web workflows }
    vnode_api::backup { Binary Catalog CatalogEntry HoldAction HoldRequest INTERRUPTED LoadQuery
        ReadQuery RestoreRequest ServiceDefinition StepDone ImportQuery LeaseRequest LeaseStep
        RestoreQuery }
    vnode_api::changes { Change ChangeAction ChangeOutcome ChangeRequest Cleared }
    vnode_api::cluster { Addresses Cluster Member MemberGuest MemberStatus Resize }
    vnode_api::command { Argument Arguments Binary CommandError CommandReply CommandRequest
        StreamLine TraceStep }
    vnode_api::differences { CommandDifferences Differences }
    vnode_api::effects { AllEffects Effects ScheduleReport ScheduleReports }
    vnode_api::node { CommandStats Draining Event EventKind HealthProblem ReadinessQuery Sample
        ServiceSample Stats StatsQuery Status Storage StorageBackend SyncMode Verdict }
    vnode_api::observe { HotKey HotKeys LimitQuery LogEntry LogLevel Logs LogsQuery SetLogLevel
        SlowCommand SlowLog }
    vnode_api::plan { Committed Plan PlanTotal PlannedMember PlannedMove PlannedResize
        PlannedTransfer Safety Spread }
    vnode_api::problem { MEDIA_TYPE Problem }
    vnode_api::ring { Fallback HashFunction PendingMove Preflist PreflistQuery Replica ReplicaKind
        Ring }
    vnode_api::rollout { ActionQuery ChangedCommand CommandChanges Component Gate GateComparison
        GateSample GateState GuardState Key PlannedStage Release Rollout RolloutAction RolloutPlan
        RolloutQuery RolloutState Writes }
    vnode_api::service { Aggregate Command CommandKind Consistency Demands InSyncSet KeyRange
        MergePolicy Placement RemoveQuery Removed Service ServiceChange ServiceLimits Services
        Versions Vnode VnodeState Vnodes VnodesQuery }
    vnode_api::shadow { ComparedCommand Difference DifferenceKind GuestVersion PeakMemory
        ShadowQuery ShadowReport ShadowState ShadowVnode SkippedCommand Tally Timing Timings }
    vnode_api::tasks { DeadLetter DeadLetters DeadLettersQuery Settled SubscribeQuery }
    vnode_api::transfers { LimitOverrides LimitRequest Limits LimitsChanged PauseRequest
        RepairRequest RepairStarted RetainedRows Transfer TransferKind TransferPhase TransferState
        Transfers }
    vnode_api::users { Login RemoveUserQuery RevokeQuery Secret Session User UserChanged UserRequest
        Users }
    vnode_api::web { Secrets Web WebService WebServiceChange Revocation Revoked }
    vnode_api::workflows { STATES Workflow WorkflowDetails WorkflowEvent WorkflowStep Workflows
        WorkflowsQuery ForceQuery }
    vnode_backup { Cluster ClusterError CreateOptions Error Listed Progress Repository
        RestoreOptions create format lines restore verify }
    vnode_backup::format { CHAIN_MAX CHUNK_BYTES_MAX Chunk FormatError MANIFEST_BYTES_MAX Manifest
        Page ServiceBackup VERSION decode_chunk decode_manifest decode_rows digest encode_chunk
        encode_manifest }
    vnode_backup::lines { END Header Line VERSION decode_line encode_row }
    vnode_bench { BenchError Dialer Fault Progress Settings Window Workload compare csv figures
        graphs markdown report run }
    vnode_bench::compare { Comparison Difference Figure Pair }
    vnode_bench::csv { operation parse_operation summary }
    vnode_bench::figures { grouped latency rate }
    vnode_bench::graphs { of_report of_rows }
    vnode_bench::report { ClusterView Failure Latency Member Operation Report Row Service }
    vnode_bench::run { Outcome Progress Settings run }
    vnode_cluster { Cluster ClusterError FeatureLevel Founding Greeter ProposeError Vnodes cluster
        damping directory driver events failpoint fails features hello join link liveness net peers
        raft recovery stream task tls wire DataLinkDialer }
    vnode_cluster::cluster { Cluster ClusterError Founding Greeter ProposeError Vnodes
        DataLinkDialer }
    vnode_cluster::damping { Damping FLAP_WINDOW STAY_UP_FIRST STAY_UP_MAX Sight UNHEARD_UP_FOR
        Unheard }
    vnode_cluster::directory { create sync }
    vnode_cluster::driver { publish tend tend_voters }
    vnode_cluster::events { Event Feed }
    vnode_cluster::failpoint { arm failpoint fails tell_this_thread }
    vnode_cluster::features { FeatureLevel track }
    vnode_cluster::hello { DIAL_TIMEOUT DialError Dialled GreetError HELLO_TIMEOUT Me dial greet }
    vnode_cluster::join { Decision Discovery JoinCredentials JoinError NotAdmitted OtherReplicas
        Prober Reply Survey Target ring_at }
    vnode_cluster::link { BoxFuture CallError Ended HEARTBEAT IN_FLIGHT_MAX Link MessageHandler
        QUEUE_BYTES_MAX RequestHandler SERVED_MAX SILENCE_MAX serve }
    vnode_cluster::liveness { ANNOUNCE_EVERY GONE_FOR Identity Liveness PROBE_ANSWER PROBE_EVERY
        SUSPECT_FOR }
    vnode_cluster::net { OwnedReadHalf OwnedWriteHalf TcpListener TcpStream Detached }
    vnode_cluster::peers { ACCEPTED_MAX ConnectionHandler Doors PeerError Peers Verdict Handlers }
    vnode_cluster::raft { Boxed Consensus ConsensusError ELECTION_MAX_MS ELECTION_MIN_MS
        ENTRIES_BEHIND_MAX ENTRIES_KEPT ENTRIES_PER_MESSAGE_MAX ENTRIES_PURGED_MIN Entry
        HEARTBEAT_MS LogId Membership Peer Proposal Raft SNAPSHOT_CHUNK_BYTES SNAPSHOT_EVERY_ENTRIES
        SNAPSHOT_SEND_MS SnapshotMeta StorageError TypeConfig Vote WriteError Written config era log
        machine network recover runtime voters }
    vnode_cluster::raft::era { Fence }
    vnode_cluster::raft::log { LOG_FILE Log LogError }
    vnode_cluster::raft::machine { Builder Machine OpenError open }
    vnode_cluster::raft::network { Link Network answer }
    vnode_cluster::raft::recover { RecoverError Recovered }
    vnode_cluster::raft::runtime { Runtime ThreadRandom seed_this_thread }
    vnode_cluster::raft::voters { Change Contact Member Seats VOTERS_MAX VOTER_UNREACHABLE_MAX
        next_change }
    vnode_cluster::recovery { Recovered RecoveryError recover }
    vnode_cluster::stream { PeerStream }
    vnode_cluster::task { catch_panic essential }
    vnode_cluster::tls { ANY_NODE CA_FILE CERTIFICATE_FILE CLIENT_CERTIFICATE_FILE CLIENT_KEY_FILE
        ClientTls Expiry HANDSHAKE_BYTE KEY_FILE Reload Tls TlsError URI_SCHEME }
    vnode_cluster::wire { Answer BODY_BYTES_MAX CONTROL_BYTES_MAX HELLO_BYTES_MAX Hello
        LIVENESS_BYTES_MAX Message PROTOCOL Purpose WireError answer hello message protocol_of
        put_answer put_hello put_message read_frame }
    vnode_config { AllowList Config ConfigError Consistency Demands FileContents GuestSource HashId
        Kind Layers Limits LogFormat N_MAX Origin Placement Replication SETTINGS ServiceSettings
        Setting StorageKind SyncMode VALUE_COPIES duration expand_log_targets parse_log_filter paths
        setting text_file }
    vnode_config::duration { months_warning parse }
    vnode_config::paths { expand_home }
    vnode_config::text_file { read }
    vnode_files { Body CHUNK_BYTES Error FILE_BYTES_MAX Files Head Lanes LiveQuery NewFile Node
        grant hex }
    vnode_files::grant { Grant }
    vnode_handoff { HandoffManager aliases convert hinted ownership partition_sizes refill repair
        resize restore rows sending status survey transfers transitions trim unserved }
    vnode_handoff::aliases { run }
    vnode_handoff::convert { run }
    vnode_handoff::hinted { hand_back }
    vnode_handoff::ownership { carry }
    vnode_handoff::partition_sizes { PartitionSizes collect has_rows has_strong_rows local
        local_size }
    vnode_handoff::refill { fill }
    vnode_handoff::repair { Source start start_here }
    vnode_handoff::resize { KeepRing Resizer Resizing tend }
    vnode_handoff::restore { verify }
    vnode_handoff::rows { discard make_durable }
    vnode_handoff::sending { Stop }
    vnode_handoff::status { ClusterTransfers TransferReport TransferState TransferStatus }
    vnode_handoff::survey { report survey }
    vnode_handoff::transfers { Phase Totals Transfer Transfers }
    vnode_handoff::transitions { flip give_up take_over }
    vnode_handoff::trim { check_ready run }
    vnode_handoff::unserved { objection }
    vnode_history { History HistoryError entity erasure feed intents past retention snapshot }
    vnode_history::entity { Changes Plan is_irreversible is_of_index }
    vnode_history::erasure { erase finish }
    vnode_history::feed { Cursor Page Start }
    vnode_history::intents { settle }
    vnode_history::past { Outline PastRequest Rows rows }
    vnode_history::retention { run }
    vnode_history::snapshot { Origin Page Position SnapshotRequest page }
    vnode_host { bench cli cluster config conformance coordinator data_dir descriptor executor http
        library metrics net node resp ring stats store vnode wasm }
    vnode_host::bench { Fault }
    vnode_host::cli { Cli Color Command Exit Failure Format Global Invocation JsonError Session
        asks_for_json exit_of guest parse render }
    vnode_host::cli::guest { Doors Inspection }
    vnode_host::config { Config ConfigError Demands FileContents GuestSource HashId Kind Layers
        Limits LogFormat N_MAX Origin Replication SETTINGS ServiceSettings Setting StorageKind
        SyncMode setting }
    vnode_host::conformance { Finding Outcome check warnings }
    vnode_host::coordinator { Coordinator Limits Route Stamps carry complaints coverage entropy
        front healing hints holdings problems reaping repair resize rollouts schemas shadows swap
        trace transfer_status transfers versions wishes }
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
    vnode_host::coordinator::rollouts { Gate drive news nodes }
    vnode_host::coordinator::schemas { keep_up }
    vnode_host::coordinator::shadows { Asked }
    vnode_host::coordinator::swap { PAUSE_BUCKETS_US Pauses }
    vnode_host::coordinator::trace { Step Trace first_word sign signed steps_of traced with_steps }
    vnode_host::coordinator::transfer_status { ClusterTransfers TransferState TransferStatus }
    vnode_host::coordinator::transfers { Amount Kind Limits Phase Totals Transfer Transfers Which }
    vnode_host::coordinator::versions { follow }
    vnode_host::coordinator::wishes { Wished Wishes }
    vnode_host::data_dir { DataDir DataDirError Identity }
    vnode_host::descriptor { Aggregate COMMANDS_MAX CommandKind CommandSpec Descriptor
        DescriptorError KeyRange MergePolicy Quorum changes }
    vnode_host::descriptor::changes { Changed Changes }
    vnode_host::executor { Arriving Connections Executor Inbox Message about load seats slow }
    vnode_host::executor::about { About }
    vnode_host::executor::load { first_with_time }
    vnode_host::executor::seats { NO_SEAT SeatView Seats }
    vnode_host::executor::slow { Given Loan PageRequest Pool Work }
    vnode_host::http { join router serve }
    vnode_host::http::join { peer_address }
    vnode_host::library { Library LibraryError }
    vnode_host::metrics { CommandTotals Metrics classic peak_bytes resident_bytes }
    vnode_host::node { Addresses BUILT_IN GuestError Node NodeError Shared component inspect run }
    vnode_host::resp { Protocol builtin catalog codec facts session value wire write }
    vnode_host::resp::builtin { After Builtin Gate Next NodeCommand TABLE dispatch unknown_command
        wrong_arity }
    vnode_host::resp::catalog { Catalog GuestCommand Target }
    vnode_host::resp::codec { Args Limits Progress ProtocolError REQUEST_BYTES_MAX Skip TooBig Words
        parse }
    vnode_host::resp::facts { ClusterCounters CommandCounters Counters Facts GuestCounters
        PasswordCheck }
    vnode_host::resp::session { ClientInfo Session }
    vnode_host::resp::value { Value }
    vnode_host::resp::wire { DEPTH_MAX ReplyError ReplyLimits check is_code transcode }
    vnode_host::resp::write { array big_number boolean bulk count double error int map nil ok set
        simple verbatim }
    vnode_host::stats { EVERY Sample ServiceSample Stats keep }
    vnode_host::store { Acknowledge Ahead BATCH_BYTES_MAX Batch Change Changes Commit DiskSettings
        Dot Durability Durable Engine Health KEY_BYTES_MAX Liveness Mark OBJECT_BYTES_MAX Page
        RowKey Scan Stats Store StoreError Verdict Visit }
    vnode_host::vnode { Call Figures Ran Vnode call comparison edition failure replica request
        service words }
    vnode_host::vnode::call { Call Party run_together }
    vnode_host::vnode::comparison { Command Comparison Seen Standing }
    vnode_host::vnode::edition { Counters Edition }
    vnode_host::vnode::failure { Failure }
    vnode_host::vnode::replica { DONE Fetched Summed done fetched is_done leaves listed page
        page_checksum }
    vnode_host::vnode::request { Consistency Entrusted Entruster Held HeldReplies LinkEnd Looked
        Replies Reply ReplyTo Request Work Written }
    vnode_host::vnode::service { CommandStats DURATION_BUCKETS_US Ended Service }
    vnode_host::vnode::words { Words }
    vnode_host::wasm { Answer Compared CompileCache CoveragePage Digests Done Effect Effects Engine
        FrameHead FrameWriter Frames Guest GuestError Hook Instance Limits LoadError Placement
        Refusal Schemas Scope TypedCommand Values VnodeState Written answers digest_of interface
        sanitize_refusal }
    vnode_jobs { Filling Jobs Scope Start drive listing tables }
    vnode_jobs::listing { keys types }
    vnode_jobs::tables { page }
    vnode_operations { Exchange Form Host Operations Streamed }
    vnode_outbound { Admitted Body Client Counts Denial Error Headers Limits OpenRequests Payload
        Policy Request Response SECRET_URLS authorize }
    vnode_protocol { descriptor resp }
    vnode_protocol::descriptor { Aggregate COMMANDS_MAX CommandKind CommandSpec Descriptor
        DescriptorError Details KeyRange MergePolicy Quorum changes check_service_name }
    vnode_protocol::descriptor::changes { Changed Changes }
    vnode_protocol::resp { Protocol builtin catalog codec facts glob session slots value wire write
        }
    vnode_protocol::resp::builtin { After Builtin Gate InfoNeeds Next NodeCommand Presented TABLE
        admit dispatch dispatch_if info_needs is_http presented unknown_command wrong_arity }
    vnode_protocol::resp::catalog { Catalog GuestCommand Target }
    vnode_protocol::resp::codec { Args Limits Progress ProtocolError REQUEST_BYTES_MAX Skip TooBig
        Words parse }
    vnode_protocol::resp::facts { ClusterCounters CommandCounters Counters Details Facts
        GuestCounters KeyspaceDetails PasswordCheck ServiceCopies ServiceKeys }
    vnode_protocol::resp::glob { matches_exactly }
    vnode_protocol::resp::session { ClientInfo Session }
    vnode_protocol::resp::slots { NO_SLOTS SlotMap SlotNode }
    vnode_protocol::resp::value { Value }
    vnode_protocol::resp::wire { DEPTH_MAX ReplyError ReplyLimits Resp2Form array_members check
        downgrade each_member is_code transcode }
    vnode_protocol::resp::write { array big_number boolean bulk count double error int map nil
        null_array ok push set simple verbatim }
    vnode_replica { Alias AliasState Compared Digests ExpirySchedule Gaps KeyCount KeyCounter
        MEMO_RETENTION Memo RangeCounters RangeOperation RangeTotals Read Replica ReplicaError
        ReplicaId RowPage SchemasSeen Stamp Update cursor is_internal is_internal_key position tasks
        }
    vnode_replica::cursor { PAGE_ALIGNMENT decode encode row }
    vnode_replica::tasks { Action Agenda Backlog Deferred HoldStep HttpRequest Invocation Kind
        Listing Publication Receipt Schedule Settlement StoredTask Task TaskId TaskVersion Ticket
        digest }
    vnode_ring { Actor Addresses Answer BITS_BELOW_SLOT CONTEXT_ACTORS_MAX Card Change ClaimError
        Claimer ClientContext ClusterId ClusterMap Collector Content Context CoverageError
        CoveragePlan CoverageVnode Cure Dot FIRST_SCHEMA GuestCard HashId Hlc Holder IndexError
        KeyHash LEAVES Leaves Life MapError MapEvent Member MemberStatus Merged Move NodeName
        NotClusterId NotPlanId Object ObjectError ObjectRef Order Outcome PartitionId Place Plan
        PlanId Quorum QuorumError REPLICAS_MAX Release Replica ReplicaKind Requirement Resize
        ResizeError ResizeEvent ResizeStage Ring RingError RingSize Role Rollout RolloutError
        RolloutEvent Safety Shortage Split Spread Stage Staged Terms Transfer TransferLimits Tree
        TreeError TreeRow VERSIONS_MAX Version VersionRef Versions View WEIGHT access claim coverage
        coverage_plan encode_successor etf hash index is_private map member merge_encoded object
        partial_coverage_plan preflist preflist_from primaries private_hash private_prefix quorum
        ring rollout safety service slot split strong tree view RolloutOptions }
    vnode_ring::access { Denied Grant NAME_BYTES_MAX Resource Role SecretHash TOKENS_MAX USERS_MAX
        User UserError UserEvent Users check_name }
    vnode_ring::claim { ClaimError Claimer Cure Safety Spread claim safety }
    vnode_ring::coverage { CoverageError CoveragePlan CoverageVnode coverage_plan
        partial_coverage_plan }
    vnode_ring::etf { Term hash_pair term_to_binary }
    vnode_ring::hash { BITS_BELOW_SLOT HashId KeyHash slot }
    vnode_ring::index { GENERATIONS IndexError PartitionId RingSize }
    vnode_ring::map { ClusterId ClusterMap MEMBERS_MAX MapError MapEvent NotClusterId Transfer
        change limits plan resize leases }
    vnode_ring::map::change { Change Staged }
    vnode_ring::map::leases { Lease LeaseEvent Leases Purpose Switch }
    vnode_ring::map::limits { TransferLimits }
    vnode_ring::map::plan { Move NotPlanId Plan PlanId }
    vnode_ring::map::resize { Resize ResizeError ResizeEvent ResizeStage }
    vnode_ring::member { Addresses Card GuestCard Member MemberStatus WEIGHT }
    vnode_ring::object { Actor CONTEXT_ACTORS_MAX ClientContext Content Context Dot FIRST_SCHEMA Hlc
        Life Merged Object ObjectError ObjectRef VERSIONS_MAX Version VersionRef encode_successor
        merge_encoded }
    vnode_ring::preflist { Replica ReplicaKind preflist preflist_from primaries }
    vnode_ring::quorum { Answer Collector Outcome Quorum QuorumError Requirement Shortage }
    vnode_ring::ring { NodeName Ring RingError }
    vnode_ring::rollout { Order Release Rollout RolloutError RolloutEvent Stage Terms Versions gate
        guard shadow times RolloutOptions }
    vnode_ring::rollout::gate { Baseline DURATION_BUCKETS_US Sample Thresholds Verdict judge }
    vnode_ring::rollout::guard { Cause Distance Findings Probe Tolerance diagnose }
    vnode_ring::rollout::shadow { Compared Difference Expected Pace Patience Side Tally breach
        slower FailureBudget Throttle }
    vnode_ring::rollout::times { Times }
    vnode_ring::service { Adoption CONFIG_BYTES_MAX Change Deployment Endpoints Entry Guarding
        Limits Mode NAMES_MAX N_MAX Placement Restoration SERVICES_MAX ServiceError ServiceEvent
        Services Settings State storage_name }
    vnode_ring::split { Split }
    vnode_ring::strong { Admission Answer Batch Body Context Effect Group Groups Installed Machine
        MemberId Page Position Proposal Reconfiguration Report Request Rows Span decode encode }
    vnode_ring::tree { LEAVES Leaves Tree TreeError TreeRow }
    vnode_ring::view { Holder Place REPLICAS_MAX Role View }
    vnode_rollout { RolloutManager adopt deploy driver schemas services shadows swap undo versions }
    vnode_rollout::adopt { run }
    vnode_rollout::deploy { DeployError }
    vnode_rollout::driver { Gate drive news nodes }
    vnode_rollout::schemas { keep_up }
    vnode_rollout::services { purge run }
    vnode_rollout::shadows { Asked ShadowRun }
    vnode_rollout::swap { PAUSE_BUCKETS_US Pauses }
    vnode_rollout::undo { UndoPage Writes }
    vnode_rollout::versions { follow }
    vnode_runtime { Limits Runtime Stamps backup blocking client clock expiry join_all keyspace
        observe peer pubsub registry replication router scheduler strong tasks }
    vnode_runtime::backup { HoldStep hold import read restore }
    vnode_runtime::backup::read { Page Position ReadError Walk }
    vnode_runtime::blocking { join_all run_blocking }
    vnode_runtime::client { Moving connection info login permissions }
    vnode_runtime::client::connection { Connections }
    vnode_runtime::client::info { Identity NodeInfo }
    vnode_runtime::client::login { follow_users }
    vnode_runtime::client::permissions { check_command }
    vnode_runtime::clock { Clock now_ms }
    vnode_runtime::expiry { sweep }
    vnode_runtime::keyspace { Answer Keyspace Query local }
    vnode_runtime::keyspace::local { answer scan }
    vnode_runtime::observe { Observations counters hot_keys slow_log }
    vnode_runtime::observe::counters { Refusals ReplicaOutcome ReplicaRequests }
    vnode_runtime::observe::hot_keys { HotKey HotKeys }
    vnode_runtime::observe::slow_log { SlowEntry SlowLog SlowTimer }
    vnode_runtime::peer { health inbound net rpc }
    vnode_runtime::peer::health { PeerHealth PeerReport }
    vnode_runtime::peer::inbound { Arriving }
    vnode_runtime::peer::net { Detached OwnedReadHalf OwnedWriteHalf TcpListener TcpStream attach
        detach forget_with listen split unite set_zero_linger }
    vnode_runtime::peer::rpc { Rpc call_optional call_optional_within from_bytes messages observe
        query request to_bytes }
    vnode_runtime::peer::rpc::messages { ComponentRpc Receive UndoRpc Verify }
    vnode_runtime::peer::rpc::observe { KeyRate LogLine LogLines Observe }
    vnode_runtime::pubsub { Figures Notice PubSub Received Subscription Topic relay }
    vnode_runtime::pubsub::relay { run }
    vnode_runtime::registry { ServiceRegistry Services command_table follow install refresh_commands
        }
    vnode_runtime::registry::command_table { CommandTable }
    vnode_runtime::replication { anti_entropy handover hints lineage repair_metrics replicas state
        throttle tombstone_gc transfer }
    vnode_runtime::replication::anti_entropy { Pair Push exchange }
    vnode_runtime::replication::handover { Handover Stage answer resume stop }
    vnode_runtime::replication::hints { Hint due is_incoming kept may_go_back }
    vnode_runtime::replication::lineage { Action Summary announce answer }
    vnode_runtime::replication::repair_metrics { RepairMetrics }
    vnode_runtime::replication::replicas { Replica To confirm entrust holders inspect local_rows
        page_words preflist request merge_durably }
    vnode_runtime::replication::state { Location Manifest ReplicaState Report ServiceReport Survey
        persist }
    vnode_runtime::replication::state::persist { SAVE_RETRY_AFTER keep_saved save }
    vnode_runtime::replication::throttle { Rate Throttle Turns }
    vnode_runtime::replication::tombstone_gc { reap }
    vnode_runtime::replication::transfer { Amount Kind Limits Which TransferKey }
    vnode_runtime::router { Router call coverage once options remote_coverage reply retry route
        trace }
    vnode_runtime::router::call { execute execute_once run run_traced }
    vnode_runtime::router::coverage { Covered Part answer_page stream }
    vnode_runtime::router::once { Token }
    vnode_runtime::router::options { RequestOptions WithOptions parse parse_with_token }
    vnode_runtime::router::remote_coverage { Answer PageRpc }
    vnode_runtime::router::reply { Items Reply }
    vnode_runtime::router::route { Route locate }
    vnode_runtime::scheduler { Scheduler Topology blocking_pool cell executor idle inbox load
        restart row_loads vnodes }
    vnode_runtime::scheduler::blocking_pool { BlockingPool Loan PageRequest Work PoolJob }
    vnode_runtime::scheduler::cell { CellView NO_CELL SERVICE_SLOTS VnodeCell VnodeTable }
    vnode_runtime::scheduler::executor { Executor }
    vnode_runtime::scheduler::idle { stop_idle }
    vnode_runtime::scheduler::inbox { Inbox Message ReplyBatch }
    vnode_runtime::scheduler::load { first_with_time }
    vnode_runtime::scheduler::restart { restart_failed }
    vnode_runtime::scheduler::row_loads { LOADS_MAX }
    vnode_runtime::scheduler::vnodes { assigned assignment came_with_other_versions create
        lacks_version not_here with_vnode }
    vnode_runtime::strong { Controller control deliver follow health notify retire retire_in_place }
    vnode_runtime::strong::control { Suspension resign run suspend_if_alone }
    vnode_runtime::strong::health { RangeCounts counts }
    vnode_runtime::tasks { Kind backlog dead_letters dispatch }
    vnode_runtime::tasks::dead_letters { Settlement StoredTask TaskId list settle }
    vnode_server { about coordinator health http metrics node stats vnodes }
    vnode_server::about { About }
    vnode_server::coordinator { Coordinator }
    vnode_server::health { HealthReport Problem gossip verdict }
    vnode_server::health::gossip { tell }
    vnode_server::http { join router serve }
    vnode_server::http::join { peer_address }
    vnode_server::metrics { CommandTotals Metrics classic peak_bytes resident_bytes
        to_prometheus_text }
    vnode_server::node { Addresses BUILT_IN GuestError LogLevel Node NodeError Shared component
        inspect lacks_guests run run_with }
    vnode_server::stats { EVERY Sample ServiceSample Stats keep }
    vnode_server::vnodes { VnodeStatus of_node }
    vnode_sql { Checkpoint Database Error Layout Reader Update bytes_of statement_end }
    vnode_store { Acknowledge Ahead BATCH_BYTES_MAX Batch Change Changes Commit DiskSettings Dot
        Durability Durable Engine Health Histogram KEY_BYTES_MAX Liveness Load Mark MemoryBudget
        MemoryLimits Misses OBJECT_BYTES_MAX Page RowKey Scan Stats Store StoreError Verdict Visit
        data_dir prefetch sealed vital }
    vnode_store::data_dir { DataDir DataDirError Identity track_feature_level }
    vnode_store::prefetch { prefetch }
    vnode_store::sealed { read write }
    vnode_store::vital { Vital }
    vnode_wasm { Answer Compared CompileCache CoveragePage Digests Done Effect EffectError Effects
        Engine FrameHead FrameWriter Guest GuestBacktrace GuestError GuestLog Hook Instance Lifetime
        Lifetimes Limits LoadError LogEntry LogPage Placement Prepared Refusal Schemas Scope
        TypedCommand Values VnodeState Written answers component_store digest_of interface random
        sanitize_refusal Budget thread_cpu_time }
    vnode_wasm::component_store { ComponentStore ComponentStoreError }
    vnode_wasm::interface { NAME }
    vnode_wasm::random { seed }
    vnode_web { Mount Settings Site Sites Web check_issuer openapi parse_origin serve }
    vnode_web::openapi { describe }
    vnode_workflow { Action Call Code Entry Event Fault Head Kind Log Moment Phase Progress Refusal
        Retry SENSITIVE State Step advance check commands error error_text tasks }
    vnode_workflow::commands { Command spec }
    vnode_workflow::tasks { Attempt count_stuck is_own of_attempt record timer withdrawal }
}

methods! {
    guest_sdk::Bytes { int into_vec text }
    guest_sdk::Command { bytes context float get index int is keys name rest text unknown words
        wrong_arity new }
    guest_sdk::CommandSpec { all_ok arity blind concat covers cursor key key_positions keys n prefix
        r sum summary syntax takes w writes no_fixed_keys }
    guest_sdk::Details { NONE flat_pairs key_count null_array_from keys_after map_as_pairs
        optional_key runs_code unlisted_keys_with }
    guest_sdk::Error { code message not_an_integer overflow syntax }
    guest_sdk::Quorum { DEFAULT }
    guest_sdk::Reply { as_bytes count int items nil ok }
    guest_sdk::app::App { entities error_page files new policies procedures routes statuses
        workflows indexes }
    guest_sdk::app::Policy { anonymous internal of public sensitive }
    guest_sdk::app::prelude::Request { body client cookie header method new path with_token
        into_upload }
    guest_sdk::app::prelude::Response { empty header status text with_cookie with_status of_type
        send }
    guest_sdk::app::prelude::effects::Http { secret_header then batched follow_redirects keep_alive
        response_bytes response_headers timeout }
    guest_sdk::app::prelude::identity::User { id issuer subject }
    guest_sdk::app::prelude::store::Range { delete keys limit reverse rows }
    guest_sdk::app::prelude::workflow::Retry { attempts delays }
    guest_sdk::args::Args { finish of word }
    guest_sdk::effects::Http { then }
    guest_sdk::files::NewFile { max_bytes put upload_url }
    guest_sdk::files::Parts { next_part }
    guest_sdk::prelude::store::Range { delete keys limit reverse rows }
    guest_sdk::server::Server { NONE databases large_limits settings single_placement }
    guest_sdk::web::Body { bytes chunk open text }
    guest_sdk::web::Fetched { header }
    guest_sdk::web::Writer { close pipe }
    vnode::Call { is_full }
    vnode::Figures { runs }
    vnode::Vnode { admit assign check_idle check_surplus confirm confirm_changed count_keys cover
        digest discard drop_rows edition end_shadow expect figures guard_state guest_version
        has_surplus hear holds_uncounted idle_positions ignore_changes inherit_page inherit_position
        join needs_disk_thread next_page note peek_digest position rest resting restore retire_copy
        rows_changed rows_from run run_one runs_like service set_aside_cold shares start
        start_shadow stop_if_idle strong_status sweep_expired take_in take_over terminate try_start
        watch_changes withhold }
    vnode::args::CommandArgs { append args bytes caller get is_empty iter len new one push sent_by
        shares_buffer without_words }
    vnode::backup::BackupAnswer { of }
    vnode::cold::Load { run }
    vnode::comparison::Comparison { is_over new seen standing }
    vnode::comparison::Seen { total }
    vnode::failure::Failure { code ended of_answer of_guest of_store passes write is_transient }
    vnode::guard::Assignment { guard_state plain }
    vnode::guard::Guard { compared_writes findings new rollout undo note_done }
    vnode::guard::undo::UndoLog { mark_restored page unrecorded }
    vnode::guest_version::Counters { coverage of sample }
    vnode::guest_version::GuestVersion { command comparable consistency counters details digest
        is_typed may_wait position set_typed stats version }
    vnode::request::Consistency { looks of_read of_write read_words single within write_words }
    vnode::request::Held { from_bytes to_bytes }
    vnode::request::HeldReplies { add are_left take_back }
    vnode::request::Replies { answer bytes fail is_empty rest_on take_looked }
    vnode::request::ReplyTo { sender }
    vnode::request::Request { copy deduct_wait end_detours hash_of is_late replicates }
    vnode::request::Work { brings is_named is_protocol may_repeat only_shows runs scans }
    vnode::service::CommandStats { count }
    vnode::service::GuestStats { call_times failures restarts }
    vnode::service::Service { add await_adoption base_version beside command_count command_number
        commands consistency counters drop_guard edition editions first flags follow from_spec
        generation guard guest_version guest_versions has_lifecycle is_of is_retired is_strong
        keeps_together mode n name new request_timeout retain retire set_base_version settings
        storage_name take_activity }
    vnode::service::TaskCounters { count get }
    vnode::service::TaskOutcome { ALL }
    vnode::service::traffic::Outcomes { count }
    vnode::service::traffic::Traffic { counters reply_reservation saw_value total }
    vnode::strong::coordination::Coordination { awaited layout proposals request_ticks set_layout
        take_ticks wants_ticks }
    vnode::strong::coordination::Identity { cluster_of }
    vnode::trace::Step { write }
    vnode::trace::Trace { answer sign }
    vnode::transaction::Transaction { words }
    vnode_access::AccessControl { authorize follow is_on log_in new revoked users version watch }
    vnode_access::Caller { grant is_current name }
    vnode_access::Credentials { VARIABLES from_environment from_header new secret to_header user }
    vnode_access::Sessions { LIFETIME caller close open }
    vnode_api::backup::RestoreQuery { pauses }
    vnode_api::changes::ChangeAction { as_str }
    vnode_api::cluster::Member { is_departing is_up }
    vnode_api::cluster::MemberStatus { as_str }
    vnode_api::node::EventKind { as_str }
    vnode_api::node::StorageBackend { as_str }
    vnode_api::node::SyncMode { as_str }
    vnode_api::node::Verdict { as_str }
    vnode_api::ring::HashFunction { as_str }
    vnode_api::ring::ReplicaKind { as_str }
    vnode_api::rollout::GateState { as_str }
    vnode_api::rollout::GuardState { as_str }
    vnode_api::rollout::RolloutAction { as_str }
    vnode_api::rollout::RolloutState { as_str }
    vnode_api::service::Aggregate { as_str }
    vnode_api::service::CommandKind { as_str }
    vnode_api::service::Consistency { as_str }
    vnode_api::service::MergePolicy { as_str }
    vnode_api::service::Placement { as_str }
    vnode_api::service::VnodeState { as_str }
    vnode_api::shadow::DifferenceKind { as_str }
    vnode_api::shadow::ShadowState { as_str }
    vnode_api::transfers::TransferKind { as_str }
    vnode_api::transfers::TransferPhase { as_str }
    vnode_api::transfers::TransferState { as_str }
    vnode_backup::Repository { find list manifest }
    vnode_backup::format::Page { decode encode }
    vnode_backup::format::ServiceBackup { chunks row_chunks stored_bytes }
    vnode_bench::Fault { label }
    vnode_bench::Window { length until whole }
    vnode_bench::Workload { mixed named of_commands }
    vnode_bench::compare::Comparison { new }
    vnode_bench::report::Failure { label }
    vnode_bench::report::Report { lies new parse title }
    vnode_cluster::Cluster { ask_vnodes awaits begin_search check_replicas claimant end_search
        feature_level feed first_view give_up_joining has_joined host_version is_established
        is_forgotten is_joining is_orphaned is_standalone join join_at_start map maps me
        next_incarnation open peers propose set_join_credentials view voters was_removed }
    vnode_cluster::DataLinkDialer { new open_requests }
    vnode_cluster::FeatureLevel { LATEST V1 V2 get V3 V4 }
    vnode_cluster::Greeter { new open_requests }
    vnode_cluster::damping::Damping { due restarted saw seen settle sight }
    vnode_cluster::events::Feed { add last since }
    vnode_cluster::hello::Me { cluster hello name new set_cluster tls }
    vnode_cluster::join::Discovery { begin_round decide new serve }
    vnode_cluster::join::JoinError { is_transient }
    vnode_cluster::join::Prober { leads probe }
    vnode_cluster::join::Reply { referrals }
    vnode_cluster::link::Link { call ended open tell }
    vnode_cluster::liveness::Liveness { hear leave sight start }
    vnode_cluster::peers::Peers { call is_broken is_open me new nodes remove serve set_address
        set_down tell }
    vnode_cluster::raft::Consensus { agreed_voters begin leader leads maps nodes number voters votes
        write }
    vnode_cluster::raft::log::Log { create open purged }
    vnode_cluster::raft::machine::Machine { maps voters }
    vnode_cluster::raft::network::Network { new }
    vnode_cluster::tls::ClientTls { accept config is_for load }
    vnode_cluster::tls::Tls { load }
    vnode_cluster::tls::TlsError { remedy summary }
    vnode_config::AllowList { has_host has_origin parse }
    vnode_config::Config { advertised check_variable data_dir executor_count http_name node_name
        origin resolve service_replication service_timeout warnings }
    vnode_config::Consistency { word }
    vnode_config::Demands { named }
    vnode_config::FileContents { parse read }
    vnode_config::GuestSource { parse }
    vnode_config::Limits { thread_stack_bytes }
    vnode_config::Placement { word }
    vnode_config::Replication { narrowed }
    vnode_files::Files { delete describe download_url find get grant_of list owner_of put read
        upload_url }
    vnode_files::NewFile { bytes_max identified }
    vnode_files::grant::Grant { sign verify }
    vnode_handoff::HandoffManager { carry_rest has_unserved_rows is_carried new next_carried receive
        transfers }
    vnode_handoff::resize::Resizer { new resizing }
    vnode_handoff::status::TransferReport { cluster_transfers new transfers_here }
    vnode_handoff::transfers::Phase { as_str }
    vnode_handoff::transfers::Transfer { done_ratio eta is_running rate }
    vnode_handoff::transfers::Transfers { all await_up begin count cursor enter explain fail finish
        forget forget_all_but hold hurry incoming is_due limits moved new oldest_wait own_limits
        paused receive received rest set_cluster_limits set_own_limits share totals wait }
    vnode_history::History { of plan restore serve summaries }
    vnode_history::feed::Cursor { from_bytes to_bytes }
    vnode_host::cli::Invocation { colours execute node run_command wants_json }
    vnode_host::cli::Session { new }
    vnode_jobs::Jobs { cancel fillings invalidate_indexes list new show start wake }
    vnode_operations::Form { new next_part }
    vnode_operations::Operations { begin enforce_policy has_responded is_client_gone new poll_ended
        shut_down }
    vnode_outbound::Admitted { track }
    vnode_outbound::Client { send }
    vnode_outbound::Error { code }
    vnode_outbound::Limits { STORED_TIMEOUT_MS of_fetch of_stored }
    vnode_outbound::OpenRequests { admit counts limit }
    vnode_outbound::Request { get set_default }
    vnode_outbound::Response { bytes header_pairs }
    vnode_protocol::descriptor::CommandSpec { calls covers is_as key_positions looks runs_per_key
        takes writes behaves_like }
    vnode_protocol::descriptor::Descriptor { check command }
    vnode_protocol::descriptor::Details { resp2_form }
    vnode_protocol::descriptor::changes::Changes { new }
    vnode_protocol::resp::builtin::NodeCommand { asks_vnodes }
    vnode_protocol::resp::catalog::Catalog { find guest has_short_name new services }
    vnode_protocol::resp::codec::Args { of spans }
    vnode_protocol::resp::codec::ProtocolError { reply }
    vnode_protocol::resp::codec::Skip { feed over }
    vnode_protocol::resp::codec::Words { get is_empty iter len new skip to_vec }
    vnode_protocol::resp::facts::Facts { now_ms }
    vnode_protocol::resp::session::Session { new protocol sends_reply set_info_details }
    vnode_protocol::resp::slots::SlotMap { info nodes shards slots }
    vnode_protocol::resp::value::Value { as_str encode ok parse to_json }
    vnode_protocol::resp::wire::Resp2Form { transcode }
    vnode_replica::ExpirySchedule { add expired_rows take_due }
    vnode_replica::Gaps { alias aliases all contains has_aliases idle_aliases_of_first
        idle_positions is_empty is_idle replace }
    vnode_replica::KeyCount { UNKNOWN add mean_ttl_ms }
    vnode_replica::KeyCounter { read }
    vnode_replica::Memo { new row }
    vnode_replica::RangeCounters { of }
    vnode_replica::Replica { actor check_surplus close_log commit commit_locally committed compare
        confirm_changed count_keys count_misses count_range count_ranges_in dead_letters
        defer_misses digest discard_copy discard_surplus drop_rows earlier_receipt first_dot forget
        get get_staged has_cold_rows has_committed_tasks has_surplus has_task has_written
        holds_uncounted idle_positions ignore_changes is_behind is_dry_run last_commit leaf leaves
        live_rows mark merge new next_dot note_published open_log page partition private_deletions
        queue_len read_rows reap recall remove_expired report_tasks_to restore rewrite ring_size
        roll_back saw_expired scan scan_back schedule_expiry_in set_dry_run set_idle_positions
        set_replicas set_term stage stage_deferred stage_hold stage_imported stage_memo stage_object
        stage_overwrite stage_position stage_receipt stage_restored stage_settlement stamp store
        stored_position stored_task successor swap_rows sweep_expired tag_digest take_changed
        take_misses take_published take_tasks take_written tick tombstones touch unstage unstage_row
        unwatch watch watch_changes whole_range }
    vnode_replica::SchemasSeen { oldest }
    vnode_replica::tasks::Action { invocation kind }
    vnode_replica::tasks::Agenda { backlog changed_tags of }
    vnode_replica::tasks::Kind { ALL name }
    vnode_replica::tasks::Schedule { add advanced }
    vnode_replica::tasks::TaskId { of_timer parse }
    vnode_ring::Change { by }
    vnode_ring::ClientContext { from_token to_token }
    vnode_ring::ClusterId { sender_generation }
    vnode_ring::ClusterMap { apply assigned check_ring claimers cluster epoch flips found
        future_owners groups guarding in_sync is_sealing member members n name_of new owner_ids
        placement plan resize ring runs services staged transfer_limits transfers undone_by users
        versions }
    vnode_ring::Collector { all_answered answer answer_of answered asked got missing new outcome
        quorum }
    vnode_ring::Content { encode has_expired }
    vnode_ring::Context { covers descends dots insert is_empty join len seq }
    vnode_ring::HashId { hash keeps_together }
    vnode_ring::Hlc { millis next }
    vnode_ring::Holder { is_primary }
    vnode_ring::KeyHash { prefix }
    vnode_ring::Leaves { decode differing encode root }
    vnode_ring::MemberStatus { ALL claims may_become }
    vnode_ring::NodeName { CHARS_MAX as_str new }
    vnode_ring::Object { context decode empty_expired encode is_deleted keep_latest live
        live_versions merge merge_latest put supersede versions }
    vnode_ring::ObjectRef { context covers dead_since_ms deadlines digest hlc is_deleted is_live
        life parse seq single supersedes to_object versions versions_len }
    vnode_ring::Order { new }
    vnode_ring::PartitionId { from_id generation id number }
    vnode_ring::Plan { commit }
    vnode_ring::Quorum { check wanted }
    vnode_ring::Release { leads_back_to }
    vnode_ring::ReplicaKind { is_primary }
    vnode_ring::Requirement { ALL }
    vnode_ring::Resize { has_filled is_filling is_left split }
    vnode_ring::ResizeStage { word }
    vnode_ring::Ring { epoch hash is_owner letters new nodes owner owners partitions_of single size
        }
    vnode_ring::RingSize { MAX MIN after at before contains first_replica generation get hash_range
        index_decimal index_hex new next_generation of_generation partition partitions range_of }
    vnode_ring::Role { word }
    vnode_ring::Rollout { has_begun has_component has_reported moved moved_in order preview shadowed
        stages_left }
    vnode_ring::Split { doubles heir heir_of_range heirs new of_ranges of_single_ranges owners_after
        owners_before sources target target_of_range targets }
    vnode_ring::Stage { is_over }
    vnode_ring::TransferLimits { or }
    vnode_ring::Tree { advance building finish is_complete leaf leaf_range leaves live new root
        scanned update }
    vnode_ring::Version { as_ref }
    vnode_ring::VersionRef { content }
    vnode_ring::Versions { assigned at_hand ceiling current past rollout under_way }
    vnode_ring::View { claimant coordinator holders is_here is_seen is_up map me my_position new
        node_at nodes owns place preferred presuming ring unheard }
    vnode_ring::access::Grant { allows has_service unlimited }
    vnode_ring::access::Role { ALL name }
    vnode_ring::access::Users { after get is_empty iter }
    vnode_ring::map::leases::Lease { refusal }
    vnode_ring::map::leases::Switch { new }
    vnode_ring::rollout::gate::Baseline { since }
    vnode_ring::rollout::gate::Sample { and p99_us without_durations }
    vnode_ring::rollout::guard::Findings { and breach shortfall total }
    vnode_ring::rollout::shadow::Compared { and }
    vnode_ring::rollout::shadow::Expected { has }
    vnode_ring::rollout::shadow::FailureBudget { fail is_over succeed }
    vnode_ring::rollout::shadow::Pace { new take }
    vnode_ring::rollout::shadow::Patience { fail is_over succeed }
    vnode_ring::rollout::shadow::Tally { and }
    vnode_ring::rollout::shadow::Throttle { new take }
    vnode_ring::rollout::times::Times { add and count mean within }
    vnode_ring::service::Endpoints { allows iter set }
    vnode_ring::service::Entry { guarding is_hosted sender_generation }
    vnode_ring::service::Placement { hash }
    vnode_ring::service::Services { get hosted is_empty is_removed name_stored_as purged_on
        short_names stored_as }
    vnode_ring::service::Settings { changed replicas succeeding }
    vnode_ring::strong::Group { awaits_rows has_all is_enough primary with_members }
    vnode_ring::strong::Groups { all inherited of }
    vnode_ring::strong::Position { next }
    vnode_rollout::RolloutManager { add_version adopt begin_restore begin_shadow cannot_guard change
        check_version compared_here component_bytes component_part components differences end_shadow
        findings_here finish_restore gate gate_here has_applied has_cluster_services keep_versions
        missing_services new open_versions pauses prepare remove samples_here shadow shadowed
        undo_page writes }
    vnode_rollout::shadows::Asked { is_open }
    vnode_rollout::shadows::ShadowRun { is_open }
    vnode_rollout::swap::Pauses { counts }
    vnode_runtime::Runtime { causal_services new ring_size served service_at services view }
    vnode_runtime::backup::read::Position { from_bytes to_bytes }
    vnode_runtime::backup::read::Walk { page }
    vnode_runtime::clock::Clock { now_ms steady_ms verified }
    vnode_runtime::observe::counters::Refusals { full_mailbox no_replicas protocol_errors }
    vnode_runtime::observe::counters::ReplicaOutcome { ALL }
    vnode_runtime::observe::counters::ReplicaRequests { get }
    vnode_runtime::observe::hot_keys::HotKeys { rates }
    vnode_runtime::observe::slow_log::SlowLog { configure newest total }
    vnode_runtime::observe::slow_log::SlowTimer { start stop }
    vnode_runtime::peer::health::PeerHealth { is_read_only leader record reports }
    vnode_runtime::peer::inbound::Arriving { new }
    vnode_runtime::pubsub::PubSub { deliver figures }
    vnode_runtime::pubsub::Subscription { add count new receive remove topics }
    vnode_runtime::pubsub::Topic { name }
    vnode_runtime::registry::ServiceRegistry { all at command_table consistency count_answer initial
        next_index pending service services stored_as }
    vnode_runtime::registry::command_table::CommandTable { at_size catalog check_active consistency
        details edition guest_version may_wait new ring_size spec }
    vnode_runtime::replication::anti_entropy::Pair { begin push }
    vnode_runtime::replication::anti_entropy::Push { next }
    vnode_runtime::replication::handover::Handover { blocked_by has_resumed }
    vnode_runtime::replication::hints::Hint { which }
    vnode_runtime::replication::repair_metrics::RepairMetrics { counts exchanged handed_back
        read_repaired reaped reaped_tombstones }
    vnode_runtime::replication::state::ReplicaState { awaited changes era expect finish_join follow
        has_caught_up_with has_filling_aliases has_rows_to_spread incomplete is_quarantined is_ready
        is_trusted lift_quarantine manifest mark_complete obstacle redundant report retire
        set_obstacle suspect_before_ms view }
    vnode_runtime::replication::state::Survey { check_agreement sources still_holds witness }
    vnode_runtime::replication::throttle::Rate { add at }
    vnode_runtime::replication::throttle::Throttle { owes take }
    vnode_runtime::replication::throttle::Turns { after }
    vnode_runtime::replication::transfer::Kind { ALL as_str }
    vnode_runtime::replication::transfer::TransferKey { ownership }
    vnode_runtime::replication::transfer::Which { ownership }
    vnode_runtime::router::Router { drain is_draining is_idle next_id next_ids publish ring_size
        view views }
    vnode_runtime::router::once::Token { new }
    vnode_runtime::router::options::RequestOptions { over }
    vnode_runtime::scheduler::Scheduler { cell cells cells_of executor_of inboxes is_filling
        is_frozen serves set_frozen topology vnode_returned wake }
    vnode_runtime::scheduler::blocking_pool::BlockingPool { start with_stack }
    vnode_runtime::scheduler::cell::VnodeCell { close disown figures has_surplus idle_positions
        is_closed is_filling is_owned is_taken keep_until kept_until may_have_rows own runs
        set_filling set_held set_new_owner strong_status }
    vnode_runtime::scheduler::cell::VnodeTable { closed finish_handoff idle is_retired is_vacant
        lock new numbers_of open partition_of place remove retire service_of views }
    vnode_runtime::scheduler::executor::Executor { connections submit }
    vnode_runtime::scheduler::inbox::Inbox { connect connect_stream connected send traffic }
    vnode_runtime::strong::Controller { is_ready }
    vnode_server::about::About { next_client }
    vnode_server::coordinator::Coordinator { add_version assigned begin_shadow call call_traced
        check_version cluster_transfers consistency drain end_shadow executor_of front gate has_rows
        healing held hints holdings inboxes is_draining is_idle keep_versions kept library limits
        new next_id next_ids now_ms open_versions pauses problems repair replicas resizing ring_size
        route seat seats serves service services shadow shadowed steady_ms stream tell_of_traps view
        views vnode vnodes_of wished }
    vnode_server::health::HealthReport { problems tell_of_traps }
    vnode_server::metrics::CommandTotals { add calls of }
    vnode_server::metrics::Metrics { new text }
    vnode_server::node::Node { drain is_new_directory shared start started_in wait }
    vnode_server::node::Shared { rollouts runtime }
    vnode_server::stats::Stats { last_commands since }
    vnode_sql::Database { checkpoint into_reader open share temporary update }
    vnode_sql::Reader { interrupter }
    vnode_sql::Update { commit put remove }
    vnode_store::Acknowledge { changed disk_changed hurry verdict verdict_for wait_for }
    vnode_store::Batch { as_bytes changes clear forget is_empty len mark new pass_on put remove
        truncate }
    vnode_store::Changes { is_whole new }
    vnode_store::Commit { NONE }
    vnode_store::Engine { acknowledge close directory disk disk_bytes durable forget forget_all
        has_room_for health memory memory_budget memory_within open open_all partitions sync_times
        used_bytes }
    vnode_store::Histogram { BOUNDS_US counts record sum }
    vnode_store::Liveness { delta }
    vnode_store::MemoryBudget { is_exhausted is_full max refusal used }
    vnode_store::Misses { are_deferred count defer take }
    vnode_store::data_dir::DataDir { brought_cache cache_path cluster_path guests_path identity
        name_of open path store_path }
    vnode_wasm::Budget { left new started }
    vnode_wasm::CompileCache { folder keep open path }
    vnode_wasm::Effects { is_empty with_lifetimes }
    vnode_wasm::Engine { limits new }
    vnode_wasm::FrameWriter { bytes clear truncate unsent values }
    vnode_wasm::Guest { bytes claimed_names configured declared_name descriptor details digest
        engine exports has_batch has_lifecycle imports is_strong join keep_last_write limits load
        may_wait migrates release reply_limits stores_from uses_effects uses_expiry yields }
    vnode_wasm::GuestBacktrace { shown }
    vnode_wasm::GuestError { backtrace }
    vnode_wasm::GuestLog { line page trap }
    vnode_wasm::Instance { coverage handle handle_batch has_batch hear into_state memory_bytes
        prepare prepare_next prepare_page rows serves_any start start_within state terminate }
    vnode_wasm::Placement { atomic_group has_tag hash_of }
    vnode_wasm::Refusal { code is_overrun }
    vnode_wasm::Schemas { allow_deadlines set_ceiling take_older }
    vnode_wasm::Values { bring_up new }
    vnode_wasm::VnodeState { actor allow allow_values as_stored begin begin_wait check_write commit
        committed committed_lifetimes compare complete_task confirm_changed deadline_of deferred
        digest drop_rows dry_run forget forget_staged ignore_changes keep_lines_in last_commit leaf
        leaves left limits merge new node page partition pending_keys pending_lifetimes
        pending_writes placement read_committed read_from reap rehearsal rehearsed replica
        replica_mut ring_size roll_back roll_back_to_savepoint set_guest set_hash_seed set_quiet
        set_savepoint set_scope set_shared set_time stage stage_for staged store take_changed
        tombstones trade_replicas trade_rows unstage waited watch_changes without_rows }
    vnode_wasm::component_store::ComponentStore { bytes_max keep load new open read remember retain
        take_in }
    vnode_web::Mount { parse }
    vnode_web::Site { describe manifest }
    vnode_web::Sites { clash iter named }
    vnode_web::Web { connections failing_issuers has_tls live_figures new responses sites
        failing_channel_peer }
    vnode_workflow::Call { is_continuation }
    vnode_workflow::Entry { label result }
    vnode_workflow::Head { error id is_cancelled is_finished state_name value is_stuck }
    vnode_workflow::Kind { name }
    vnode_workflow::Log { cancel end_attempt is_expired new retry signal terminate }
    vnode_workflow::Refusal { code }
    vnode_workflow::commands::Command { ALL name named spec visibility }
    vnode_workflow::tasks::Attempt { call ended is_first key of }
}

structs! {
    guest_sdk::CommandSpec { name summary syntax arity kind keys blind aggregate quorum }
    guest_sdk::Context { now_ms seed request_id partition node replica }
    guest_sdk::Identity { service partition partition_index ring_size node actor }
    guest_sdk::Keys { first last step prefix }
    guest_sdk::Page { items next }
    guest_sdk::Quorum { n r w }
    guest_sdk::app::prelude::effects::Call { command args }
    guest_sdk::app::prelude::effects::Http { method url headers body on_response }
    guest_sdk::app::prelude::store::Object { context values }
    guest_sdk::app::prelude::store::Row { key value }
    guest_sdk::app::prelude::store::Scan { rows next }
    guest_sdk::effects::Call { command args }
    guest_sdk::effects::Http { method url headers body on_response }
    guest_sdk::prelude::store::Object { context values }
    guest_sdk::prelude::store::Row { key value }
    guest_sdk::prelude::store::Scan { rows next }
    guest_sdk::server::Setting { name default is_size }
    vnode::Figures { version digest withheld down memory_bytes store traps restarts overruns }
    vnode::call::BatchMember { seat vnode mailbox ran }
    vnode::cold::Waiting { requests load }
    vnode::comparison::Command { compared examples }
    vnode::comparison::Seen { commands together running_memory_bytes shadow_memory_bytes vnodes }
    vnode::guard::Assignment { version guard reference }
    vnode::request::Consistency { n r w pr pw dw node_confirms timeout_ms }
    vnode::request::Detour { to token }
    vnode::request::Entrusted { end id reply }
    vnode::request::Entruster { to entrusted }
    vnode::request::Held { hash digest }
    vnode::request::LinkEnd { executor link }
    vnode::request::Looked { request held }
    vnode::request::Request { service work command partition range hash words now_ms id alone role
        consistency trace tries arrived reply_to }
    vnode::request::Written { service partition range consistency rows commit arrived replies trace
        }
    vnode::service::CommandStats { ok error trap timeout busy durations duration_us }
    vnode::service::ServiceSpec { name generation hash settings flags request_timeout executors }
    vnode::strong::Exchange { service range member term seq }
    vnode::strong::Status { is_member is_in_sync is_paused is_busy }
    vnode::strong::coordination::Conditions { down can_reconfigure is_resigning is_sealing }
    vnode::strong::coordination::Identity { cluster me started }
    vnode::strong::coordination::Layout { identity map groups placement is_replicated conditions }
    vnode::tag::TagDigest { hash actor digest }
    vnode::trace::Step { node partition role outcome took version part }
    vnode::trace::Trace { steps version }
    vnode::transaction::Transaction { watched commands }
    vnode_access::Counts { accepted failed throttled denied }
    vnode_api::backup::Catalog { cluster hash services }
    vnode_api::backup::CatalogEntry { definition generation keeps_siblings is_restoring obstacle
        shortfall }
    vnode_api::backup::HoldRequest { id action services }
    vnode_api::backup::ImportQuery { lease dry_run }
    vnode_api::backup::LeaseRequest { id step }
    vnode_api::backup::LoadQuery { restore }
    vnode_api::backup::ReadQuery { reader bytes }
    vnode_api::backup::RestoreRequest { id hash services replace }
    vnode_api::backup::ServiceDefinition { name release settings short_names is_removed has_tasks
        sender_generation }
    vnode_api::backup::StepDone { done }
    vnode_api::changes::Change { action node by location weight ring_size }
    vnode_api::changes::ChangeOutcome { change address returned gives_up epoch staged withdrawn }
    vnode_api::changes::ChangeRequest { action node address by location weight ring_size }
    vnode_api::changes::Cleared { staged withdrawn epoch }
    vnode_api::cluster::Addresses { resp http peer }
    vnode_api::cluster::Cluster { as_seen_by cluster epoch claimant feature_level
        feature_level_supported ring_size n resize ready moving_ranges members staged }
    vnode_api::cluster::Member { name status up heard votes ring_share pending_share partitions
        next_partitions host_version guests location weight addresses }
    vnode_api::cluster::MemberGuest { name version digest next_version next_digest }
    vnode_api::cluster::Resize { id from to stage filled left }
    vnode_api::command::Binary { base64 }
    vnode_api::command::CommandError { code message }
    vnode_api::command::CommandReply { value replicas }
    vnode_api::command::CommandRequest { args stream trace timeout_ms n r w pr pw dw node_confirms
        partial }
    vnode_api::command::TraceStep { node partition kind outcome microseconds version }
    vnode_api::differences::CommandDifferences { command tally example }
    vnode_api::differences::Differences { rollout commands }
    vnode_api::effects::ScheduleReport { name cron zone run args next last outcome error }
    vnode_api::effects::ScheduleReports { paused schedules }
    vnode_api::node::CommandStats { service command ok error trap timeout busy latency_counts }
    vnode_api::node::Draining { node draining }
    vnode_api::node::Event { id at kind text node epoch }
    vnode_api::node::HealthProblem { code text since hint }
    vnode_api::node::ReadinessQuery { verbose }
    vnode_api::node::Sample { time clients services }
    vnode_api::node::ServiceSample { commands failed latency_p50_us latency_p99_us latency_counts }
    vnode_api::node::Stats { node interval_seconds samples latency_bounds_us commands_seconds
        commands }
    vnode_api::node::StatsQuery { since }
    vnode_api::node::Status { verdict problems as_seen_by epoch version uptime_seconds storage
        storage_used_bytes storage_max_bytes }
    vnode_api::node::Storage { backend sync sync_interval_milliseconds }
    vnode_api::observe::HotKey { service key per_second }
    vnode_api::observe::HotKeys { keys silent }
    vnode_api::observe::LimitQuery { limit }
    vnode_api::observe::LogEntry { time node partition level kind message }
    vnode_api::observe::LogLevel { level configured }
    vnode_api::observe::Logs { entries next missed silent }
    vnode_api::observe::LogsQuery { limit after }
    vnode_api::observe::SetLogLevel { level }
    vnode_api::observe::SlowCommand { id time duration_us arguments client }
    vnode_api::observe::SlowLog { entries }
    vnode_api::plan::Committed { id epoch }
    vnode_api::plan::Plan { id epoch changes warnings members transfers moves resize total safety }
    vnode_api::plan::PlanTotal { partitions unknown_partitions objects bytes estimated_seconds
        rate_bytes_per_second }
    vnode_api::plan::PlannedMember { name status ring_share next_share partitions next_partitions }
    vnode_api::plan::PlannedMove { partition from to lossy objects bytes }
    vnode_api::plan::PlannedResize { from to objects bytes estimated_seconds }
    vnode_api::plan::PlannedTransfer { from to lossy partitions unknown_partitions objects bytes
        estimated_seconds }
    vnode_api::plan::Safety { n nodes locations cures }
    vnode_api::plan::Spread { wanted bad unavoidable bad_after_loss }
    vnode_api::problem::Problem { r#type title status detail hint code }
    vnode_api::ring::Fallback { partition nodes }
    vnode_api::ring::PendingMove { partition from to phase }
    vnode_api::ring::Preflist { key service hash partition replicas }
    vnode_api::ring::PreflistQuery { key service n }
    vnode_api::ring::Replica { partition node kind instead_of up }
    vnode_api::ring::Ring { size epoch hash owners pending letters indexes fallbacks }
    vnode_api::rollout::ActionQuery { restore }
    vnode_api::rollout::ChangedCommand { command what }
    vnode_api::rollout::CommandChanges { added removed changed needs_force }
    vnode_api::rollout::Gate { state text watched_milliseconds new old compared }
    vnode_api::rollout::GateComparison { compared differ replies effects errors traps overruns }
    vnode_api::rollout::GateSample { commands errors traps p99_microseconds }
    vnode_api::rollout::PlannedStage { stage partitions }
    vnode_api::rollout::Release { version digest bytes schema_reads_from schema_writes
        schema_stores_from }
    vnode_api::rollout::Rollout { service id epoch from to state stage step moved partitions
        canaries waits_for unreachable paused why gate soak_milliseconds all_at_once forced
        expected_divergence guard writes }
    vnode_api::rollout::RolloutPlan { service from to changes way_back canaries stages
        soak_milliseconds warnings migrates guarded }
    vnode_api::rollout::RolloutQuery { canary all_at_once soak_ms force expect_divergence plan
        unguarded }
    vnode_api::rollout::Writes { restored kept gaps }
    vnode_api::service::Command { name summary syntax arity kind keys blind aggregate n r w calls
        errors }
    vnode_api::service::Demands { pr pw dw node_confirms }
    vnode_api::service::InSyncSet { members ranges }
    vnode_api::service::KeyRange { first last step prefix }
    vnode_api::service::RemoveQuery { purge }
    vnode_api::service::Removed { name purged }
    vnode_api::service::Service { name version digest commands n r w demands merge schema_reads_from
        schema_writes partitions versions id config limits qualified_commands consistency placement
        in_sync allow_http }
    vnode_api::service::ServiceChange { consistency placement n r w pr pw dw node_confirms
        request_timeout_ms command_budget_ms memory_bytes tombstone_grace_ms delivery_attempts
        allow_http deny_http set unset }
    vnode_api::service::ServiceLimits { request_timeout_ms command_budget_ms memory_bytes
        tombstone_grace_ms delivery_attempts }
    vnode_api::service::Services { services removed }
    vnode_api::service::Versions { current past running partitions rollout }
    vnode_api::service::Vnode { service partition node state kind why mailbox version objects bytes
        guest_memory_bytes traps restarts overruns }
    vnode_api::service::Vnodes { vnodes }
    vnode_api::service::VnodesQuery { node }
    vnode_api::shadow::ComparedCommand { tally command microseconds }
    vnode_api::shadow::Difference { command key what running shadow }
    vnode_api::shadow::GuestVersion { version digest }
    vnode_api::shadow::PeakMemory { running shadow }
    vnode_api::shadow::ShadowQuery { partitions share for_ms }
    vnode_api::shadow::ShadowReport { service node state why running shadow partitions
        for_milliseconds ran_milliseconds total commands not_compared examples memory_bytes vnodes }
    vnode_api::shadow::ShadowVnode { partition state why }
    vnode_api::shadow::SkippedCommand { command why }
    vnode_api::shadow::Tally { compared differ replies_differ effects_differ errors traps overruns }
    vnode_api::shadow::Timing { mean p50 p99 }
    vnode_api::shadow::Timings { running shadow }
    vnode_api::tasks::DeadLetter { id kind action set_at_ms attempts error }
    vnode_api::tasks::DeadLetters { dead_letters next }
    vnode_api::tasks::DeadLettersQuery { after }
    vnode_api::tasks::Settled { id }
    vnode_api::tasks::SubscribeQuery { channel pattern }
    vnode_api::transfers::LimitOverrides { out r#in bytes_per_second paused }
    vnode_api::transfers::LimitRequest { out r#in bytes_per_second here }
    vnode_api::transfers::Limits { r#in out bytes_per_second paused cluster node }
    vnode_api::transfers::LimitsChanged { limits }
    vnode_api::transfers::PauseRequest { here }
    vnode_api::transfers::RepairRequest { partition }
    vnode_api::transfers::RepairStarted { partition node }
    vnode_api::transfers::RetainedRows { service partition objects bytes seconds_left }
    vnode_api::transfers::Transfer { id kind service partition from_size to_size from to state phase
        done_ratio objects bytes moved_objects moved_bytes rate_bytes_per_second eta_seconds reason
        since next_try }
    vnode_api::transfers::Transfers { running transfers silent retained limits }
    vnode_api::users::Login { user password }
    vnode_api::users::RemoveUserQuery { disable_access_control }
    vnode_api::users::RevokeQuery { keep }
    vnode_api::users::Session { access_control user role }
    vnode_api::users::User { name role services prefixes channels tokens }
    vnode_api::users::UserChanged { name token access_control unconfirmed warnings }
    vnode_api::users::UserRequest { name role services prefixes channels password }
    vnode_api::users::Users { users }
    vnode_api::web::Revocation { user }
    vnode_api::web::Revoked { user until_ms }
    vnode_api::web::Secrets { names }
    vnode_api::web::Web { url services }
    vnode_api::web::WebService { service mount cors issuers may_call routes public files }
    vnode_api::web::WebServiceChange { mount cors issuers may_call }
    vnode_api::workflows::Workflow { id name state started_at_ms finished_at_ms step_count error }
    vnode_api::workflows::WorkflowDetails { workflow args result cancel_requested unread_events
        steps }
    vnode_api::workflows::WorkflowEvent { event payload }
    vnode_api::workflows::WorkflowStep { name kind target state attempts begun_at_ms due_at_ms
        finished_at_ms result error }
    vnode_api::workflows::Workflows { workflows counts complete }
    vnode_api::workflows::WorkflowsQuery { state name limit within_ms }
    vnode_backup::CreateOptions { bytes_per_second allow_incomplete }
    vnode_backup::Listed { id is_finished }
    vnode_backup::RestoreOptions { bytes_per_second replace }
    vnode_backup::format::Chunk { digest bytes stored_bytes }
    vnode_backup::format::Manifest { id started_at cluster hash written_bytes shortfalls services }
    vnode_backup::format::Page { next corrections rows }
    vnode_backup::format::ServiceBackup { definition component rows segments corrections }
    vnode_backup::lines::Header { vnode_export service hash }
    vnode_bench::Dialer { tls login }
    vnode_bench::Fault { at action }
    vnode_bench::Settings { workload nodes dialer workers threads pipeline first_key keys zipf
        value_bytes rate duration window timeout seed faults }
    vnode_bench::compare::Comparison { differences operations only_in_a only_in_b }
    vnode_bench::compare::Difference { what a b }
    vnode_bench::compare::Figure { name a b ratio }
    vnode_bench::compare::Pair { name figures }
    vnode_bench::report::ClusterView { endpoint epoch ring_size members services storage }
    vnode_bench::report::Failure { operation kind count first }
    vnode_cluster::Founding { name addresses guests location n replicas ring tls }
    vnode_cluster::damping::Sight { up since }
    vnode_cluster::events::Event { id at kind text node epoch }
    vnode_cluster::hello::Dialled { stream node cluster }
    vnode_cluster::join::Survey { seeds referred }
    vnode_cluster::join::Target { address ring }
    vnode_cluster::peers::Doors { request message connection }
    vnode_cluster::peers::Handlers { request message connection }
    vnode_cluster::raft::Peer { name peer_address }
    vnode_cluster::raft::Proposal { id event }
    vnode_cluster::raft::recover::Recovered { epoch uncertain }
    vnode_cluster::raft::voters::Member { status location contact }
    vnode_cluster::raft::voters::Seats { leader voters learners strangers }
    vnode_cluster::tls::Expiry { certificate file not_after }
    vnode_cluster::wire::Hello { protocol cluster node purpose to }
    vnode_config::Demands { pr pw dw node_confirms }
    vnode_config::Layers { flags env file }
    vnode_config::Limits { key_bytes_max value_bytes_max args_max connections_max
        output_buffer_bytes_max pipeline_commands_max mailbox_commands_max reply_bytes_max
        host_calls_max table_elements_max stack_bytes_max component_bytes_max coverage_items_max
        coverage_bytes_max request_timeout coverage_timeout request_read_timeout drain_timeout
        transfers_out_max transfers_in_max transfers_bytes_per_second transfers_retention
        rollout_soak rollout_commands_min rollout_traps_per_mille rollout_errors_per_mille
        rollout_p99_percent rollout_divergence_per_mille rollout_time_percent rollout_memory_percent
        }
    vnode_config::Replication { n r w demands }
    vnode_config::ServiceSettings { quorum demands request_timeout last_write_wins }
    vnode_files::NewFile { id owner name media_type max_bytes }
    vnode_handoff::status::ClusterTransfers { all silent }
    vnode_handoff::status::TransferStatus { id kind service partition from_size to_size from to
        state phase done_ratio objects bytes moved_objects moved_bytes rate_bytes_per_second
        eta_seconds reason since next_try }
    vnode_handoff::transfers::Totals { sent finished failed }
    vnode_history::past::Outline { era since_ms now_ms ring_size hash hashed_name settings }
    vnode_history::past::Rows { rows next }
    vnode_history::snapshot::Origin { storage prefixes hash hashed_name is_redis }
    vnode_history::snapshot::Page { rows corrects next }
    vnode_host::cli::Cli { global run command }
    vnode_host::cli::Global { endpoint format color timeout }
    vnode_host::cli::guest::Doors { batch lifecycle }
    vnode_host::cli::guest::Inspection { name version digest bytes interface imports exports doors
        descriptor }
    vnode_host::conformance::Finding { name outcome detail }
    vnode_jobs::Filling { service indexes progress }
    vnode_jobs::Scope { runtime service }
    vnode_jobs::Start { id prefix run is_from_guest }
    vnode_operations::Exchange { is_route upload response }
    vnode_operations::Streamed { status headers body }
    vnode_outbound::Counts { open ended }
    vnode_outbound::Limits { timeout_ms response_bytes redirect }
    vnode_outbound::Request { method url headers payload }
    vnode_outbound::Response { status url is_redirected headers body }
    vnode_protocol::descriptor::CommandSpec { name summary syntax arity kind keys blind aggregate
        quorum }
    vnode_protocol::descriptor::Descriptor { name version schema_reads_from schema_writes merge
        commands quorum }
    vnode_protocol::descriptor::Details { key_count flat_pairs null_array_from }
    vnode_protocol::descriptor::KeyRange { first last step prefix }
    vnode_protocol::descriptor::Quorum { n r w }
    vnode_protocol::descriptor::changes::Changed { command what }
    vnode_protocol::descriptor::changes::Changes { added removed changed needs_force }
    vnode_protocol::resp::builtin::InfoNeeds { keyspace replication }
    vnode_protocol::resp::catalog::GuestCommand { service command }
    vnode_protocol::resp::codec::Limits { arg_bytes_max args_max inline_bytes_max request_bytes_max
        }
    vnode_protocol::resp::facts::ClusterCounters { ring_ready ring_size epoch members_valid
        members_up partitions_primary partitions_fallback transfers_running }
    vnode_protocol::resp::facts::CommandCounters { name calls usec rejected failed }
    vnode_protocol::resp::facts::Counters { clients clients_max memory_bytes memory_peak_bytes
        connections_total connections_rejected_total commands_total commands_per_second
        input_bytes_total output_bytes_total errors_total commands cluster guests }
    vnode_protocol::resp::facts::Details { blocked_clients has_disk_failed copies keyspace has_slots
        }
    vnode_protocol::resp::facts::Facts { node version run_id process_id tcp_port now_us
        uptime_seconds catalog password settings clients counters }
    vnode_protocol::resp::facts::GuestCounters { name version digest vnodes traps_total
        restarts_total keys }
    vnode_protocol::resp::facts::KeyspaceDetails { services expires avg_ttl_ms }
    vnode_protocol::resp::facts::ServiceCopies { name is_strong n min_nodes }
    vnode_protocol::resp::facts::ServiceKeys { name keys uncounted_ranges }
    vnode_protocol::resp::session::ClientInfo { id addr laddr name lib_name lib_ver protocol
        created_ms active_ms last no_evict no_touch }
    vnode_protocol::resp::slots::SlotMap { epoch nodes }
    vnode_protocol::resp::slots::SlotNode { id host port is_me is_up slots }
    vnode_protocol::resp::wire::ReplyLimits { bytes_max values_max }
    vnode_protocol::resp::wire::Resp2Form { flat_pairs null_array }
    vnode_replica::Alias { keeper state }
    vnode_replica::KeyCount { keys expiring deadline_sum_ms uncounted_ranges }
    vnode_replica::RangeTotals { calls rows examined }
    vnode_replica::Read { from to_hash watch }
    vnode_replica::ReplicaId { partition range }
    vnode_replica::RowPage { rows changed next }
    vnode_replica::Update { value schema now_ms }
    vnode_replica::tasks::Backlog { pending dead }
    vnode_replica::tasks::HttpRequest { method url headers body }
    vnode_replica::tasks::Invocation { command args }
    vnode_replica::tasks::Listing { tasks more_at_ms }
    vnode_replica::tasks::Publication { channel message }
    vnode_replica::tasks::StoredTask { version task }
    vnode_replica::tasks::Task { due_ms set_ms attempts rejections error is_sequenced action }
    vnode_replica::tasks::TaskId { hash kind queue seq nonce }
    vnode_replica::tasks::TaskVersion { id digest }
    vnode_replica::tasks::Ticket { stream seq nonce attempt }
    vnode_ring::Addresses { resp http peer }
    vnode_ring::Card { number addresses guests }
    vnode_ring::Claimer { node location weight }
    vnode_ring::ClientContext { context own }
    vnode_ring::Content { schema value deadline_ms }
    vnode_ring::CoveragePlan { vnodes missing }
    vnode_ring::CoverageVnode { partition node ranges }
    vnode_ring::Dot { actor seq }
    vnode_ring::GuestCard { version digest }
    vnode_ring::Holder { partition node role }
    vnode_ring::Member { status card location weight }
    vnode_ring::Move { partition from to lossy }
    vnode_ring::Order { partitions canaries spared }
    vnode_ring::Plan { id changes after moves owners safety }
    vnode_ring::Quorum { n need primaries durable nodes spread }
    vnode_ring::Release { digest version schema_reads_from schema_writes schema_stores_from bytes }
    vnode_ring::Replica { partition node kind }
    vnode_ring::Resize { id from to n owners stage }
    vnode_ring::RolloutOptions { n w canary_percent all_at_once soak_ms forced expected }
    vnode_ring::Safety { nodes locations cures }
    vnode_ring::Shortage { requirement wanted got }
    vnode_ring::Spread { wanted bad unavoidable after_loss }
    vnode_ring::Staged { node change }
    vnode_ring::Terms { n w canary_percent all_at_once soak_ms forced expected }
    vnode_ring::Transfer { to attempt }
    vnode_ring::TransferLimits { out_max in_max bytes_per_second paused }
    vnode_ring::TreeRow { digest live }
    vnode_ring::Version { dot hlc schema value }
    vnode_ring::VersionRef { dot hlc schema value }
    vnode_ring::access::Grant { role services prefixes channels }
    vnode_ring::access::User { grant password tokens }
    vnode_ring::rollout::gate::Sample { commands errors traps has_trapped durations memory_percent }
    vnode_ring::rollout::gate::Thresholds { commands_min traps_per_mille errors_per_mille
        p99_percent memory_percent }
    vnode_ring::rollout::guard::Findings { commands nondeterministic failure }
    vnode_ring::rollout::guard::Probe { new hash_seed warm }
    vnode_ring::rollout::guard::Tolerance { traps_per_mille divergence_per_mille }
    vnode_ring::rollout::shadow::Compared { tally running shadow example }
    vnode_ring::rollout::shadow::Difference { command key what running shadow }
    vnode_ring::rollout::shadow::Tally { compared differ replies effects errors traps overruns }
    vnode_ring::service::Adoption { deployment generation pinned }
    vnode_ring::service::Change { n r w pr pw dw node_confirms limits config mode endpoints
        placement }
    vnode_ring::service::Deployment { name release commands settings }
    vnode_ring::service::Limits { request_timeout_ms command_budget_ms memory_bytes
        tombstone_grace_ms delivery_attempts }
    vnode_ring::service::Restoration { id deployment sender_generation has_tasks }
    vnode_ring::service::Settings { n r w pr pw dw node_confirms last_write_wins limits config mode
        endpoints placement }
    vnode_ring::strong::Batch { position rows }
    vnode_ring::strong::Context { me group started wanted down can_reconfigure is_resigning
        is_sealing patience }
    vnode_ring::strong::Group { term members min sealed is_provisional }
    vnode_ring::strong::Page { spans rows }
    vnode_ring::strong::Position { term number }
    vnode_ring::strong::Proposal { service changes }
    vnode_ring::strong::Reconfiguration { term members sealed }
    vnode_ring::strong::Report { position trusted }
    vnode_ring::strong::Request { term seq body }
    vnode_ring::strong::Span { from until }
    vnode_rollout::driver::Gate { rollout state text watched_ms new old compared }
    vnode_rollout::shadows::Asked { running comparison partitions within ended }
    vnode_rollout::shadows::ShadowRun { running comparison partitions within ended }
    vnode_rollout::undo::Writes { keys gaps }
    vnode_runtime::Limits { mailbox_commands_max pipeline_commands_max output_buffer_bytes_max
        request_read_timeout request_timeout coverage_timeout coverage_items_max coverage_bytes_max
        transfers retention tombstone_grace gate divergence_per_mille time_percent requests }
    vnode_runtime::Runtime { registry scheduler router access clock peer_health repairs
        replica_state handover strong pubsub keyspace observations limits acknowledge cluster engine
        }
    vnode_runtime::Stamps { first_id clock }
    vnode_runtime::backup::read::Page { rows corrections next }
    vnode_runtime::backup::read::Walk { runtime service reader survey }
    vnode_runtime::client::info::Identity { node run_id process_id tcp_port }
    vnode_runtime::observe::Observations { slow_log hot_keys refusals replica_requests }
    vnode_runtime::observe::hot_keys::HotKey { service key per_second }
    vnode_runtime::observe::slow_log::SlowEntry { id time_ms took words address client_name }
    vnode_runtime::peer::health::PeerReport { node read_only problems }
    vnode_runtime::peer::rpc::messages::ComponentRpc { digest from }
    vnode_runtime::peer::rpc::messages::Receive { from kind partition service over }
    vnode_runtime::peer::rpc::messages::UndoRpc { service rollout after restore }
    vnode_runtime::peer::rpc::messages::Verify { service partition range rows }
    vnode_runtime::peer::rpc::observe::KeyRate { service key per_second }
    vnode_runtime::peer::rpc::observe::LogLine { time_ms partition level is_trap message }
    vnode_runtime::peer::rpc::observe::LogLines { after missed lines }
    vnode_runtime::pubsub::Figures { published lost_notices dropped_subscribers subscriptions
        waiting }
    vnode_runtime::pubsub::Received { topic channel message }
    vnode_runtime::replication::anti_entropy::Pair { runtime service range first other }
    vnode_runtime::replication::hints::Hint { seat service partition objects bytes kept_until }
    vnode_runtime::replication::replicas::Replica { node partition role values version }
    vnode_runtime::replication::state::ServiceReport { n occupied }
    vnode_runtime::replication::state::Survey { view reports }
    vnode_runtime::replication::transfer::Amount { objects bytes }
    vnode_runtime::replication::transfer::Limits { out_max in_max bytes_per_second }
    vnode_runtime::replication::transfer::TransferKey { kind partition service }
    vnode_runtime::replication::transfer::Which { kind partition service }
    vnode_runtime::router::coverage::Part { node range items count version }
    vnode_runtime::router::options::RequestOptions { n r w pr pw dw node_confirms timeout_ms partial
        }
    vnode_runtime::router::options::WithOptions { target words wishes traced }
    vnode_runtime::router::reply::Items { bytes count }
    vnode_runtime::scheduler::blocking_pool::Loan { cell vnode lender runtime stats work }
    vnode_runtime::scheduler::blocking_pool::PageRequest { command cursor reply }
    vnode_runtime::scheduler::blocking_pool::PoolJob { cell vnode lender runtime stats work }
    vnode_runtime::scheduler::cell::CellView { service partition figures mailbox lent owned }
    vnode_runtime::strong::health::RangeCounts { total unavailable degraded moving primary_here
        in_sync_here }
    vnode_server::about::About { node run_id process_id tcp_port started settings clients_max
        clients refused stats coordinator }
    vnode_server::metrics::CommandTotals { ok error trap timeout busy durations duration_us }
    vnode_server::node::Addresses { resp http peer }
    vnode_server::node::Shared { name run_id config coordinator cluster shown_plan stats engine
        metrics addresses started drain }
    vnode_server::stats::Sample { at_ms clients services }
    vnode_server::stats::ServiceSample { commands failed p50_us p99_us }
    vnode_server::vnodes::VnodeStatus { service partition node state kind why mailbox version
        objects bytes guest_memory_bytes traps restarts overruns }
    vnode_sql::Checkpoint { origin cursor }
    vnode_sql::Layout { hash is_redis }
    vnode_store::Change { row object live }
    vnode_store::DiskSettings { durability object_cache_bytes block_cache_bytes write_buffer_bytes
        journal_bytes table_bytes }
    vnode_store::Dot { actor seq }
    vnode_store::Durable { commit healthy }
    vnode_store::Liveness { before after }
    vnode_store::MemoryLimits { commands replicas }
    vnode_store::RowKey { hash key }
    vnode_store::Scan { from to_hash max_rows max_bytes }
    vnode_store::Stats { live bytes }
    vnode_store::data_dir::Identity { format name node_id ring_size ring_generation hash services }
    vnode_wasm::CoveragePage { items count next version }
    vnode_wasm::Effect { key value }
    vnode_wasm::FrameHead { now_ms seed request_id partition fallback command }
    vnode_wasm::Limits { memory_bytes_max table_elements_max stack_bytes_max command_budget
        host_calls_max reply_bytes_max component_bytes_max key_bytes_max value_bytes_max }
    vnode_wasm::LogEntry { id time_ms partition level is_trap message }
    vnode_wasm::LogPage { entries after missed }
    vnode_wasm::Placement { service hash n }
    vnode_wasm::Scope { range writes now_ms seed }
    vnode_wasm::TypedCommand { name args request_id fallback scope }
    vnode_web::Settings { tls proxies body_bytes_max read_timeout connections_max
        client_connections_max client_rate_max limits_loopback }
    vnode_workflow::Call { service run }
    vnode_workflow::Entry { name occurrence kind target begun_ms attempts last_error phase }
    vnode_workflow::Event { name payload }
    vnode_workflow::Log { head entries }
    vnode_workflow::Moment { now_ms stream is_replay }
    vnode_workflow::Progress { begun abandoned result }
    vnode_workflow::Retry { attempts first_delay_ms max_delay_ms }
    vnode_workflow::Step { name action retry timeout_ms is_shielded }
}

open_structs! {
    guest_sdk::app::prelude::job::Job { id state done failed }
    guest_sdk::files::FileInfo { id owner name media_type size sha256 created_ms }
    guest_sdk::files::Part { name filename media_type body }
    guest_sdk::files::UploadUrl { id url }
    guest_sdk::testing::Limits { key_bytes_max value_bytes_max args_max reply_bytes_max
        host_calls_max }
    guest_sdk::web::Fetched { status url headers body }
    vnode::comparison::Comparison { edition per_second until since }
    vnode::guard::undo::Undo { restored }
    vnode::guest_version::GuestVersion { guest }
    vnode::request::Replies { written looked unstored to_followers redirected }
    vnode::request::Reply { to after on_disk is_seen }
    vnode::service::Service { index placement replication schemas traffic gaps expiry ranges agenda
        tasks coordination log guest_stats }
    vnode_access::AccessControl { sessions counts }
    vnode_api::backup::RestoreQuery { pause_effects paused }
    vnode_api::effects::AllEffects { services }
    vnode_api::effects::Effects { service paused removed timers messages requests dead_letters
        stranded complete }
    vnode_api::workflows::ForceQuery { force }
    vnode_bench::report::Latency { mean median p95 p99 p99_9 max }
    vnode_bench::report::Operation { name failed rate_per_second latency_microseconds }
    vnode_bench::report::Report { interrupted elapsed_seconds successful not_sent operations
        failures }
    vnode_config::Config { vnodes name port resp http peer advertise join auto_commit recover_users
        tls_dir client_tls_dir client_tls_optional tls_expiry_warning http_allow data ring_size hash
        replication services consistency placement storage sync sync_interval tombstone_grace
        cache_bytes memory_max executors memory_per_vnode command_budget instance_idle_timeout
        location log log_format slowlog_threshold slowlog_entries_max metrics_per_vnode limits
        founding_delay assume_restored guest_gc dead_node_timeout secrets_key_file }
    vnode_config::Setting { key flag env kind value_name help show }
    vnode_handoff::resize::Resizing { since_ms total moved reason }
    vnode_handoff::transfers::Transfer { from to attempt phase total moved cursors reason since_ms
        next_try_ms }
    vnode_history::entity::Plan { rows commands transactions effects effect_count }
    vnode_host::cli::Session { out }
    vnode_protocol::resp::builtin::Builtin { name arity group summary syntax key before_auth
        subcommands }
    vnode_protocol::resp::session::Session { client authenticated replicas follows_multi user
        other_users }
    vnode_ring::Rollout { id from to terms stage step paused why }
    vnode_ring::map::leases::Lease { purpose services renewals }
    vnode_ring::map::leases::Switch { id services paused }
    vnode_ring::service::Entry { id generation state settings pinned founding_replicas has_tasks
        restore }
    vnode_runtime::replication::state::Report { services unserved is_catching_up }
    vnode_server::health::Problem { code text hint since_ms }
    vnode_web::Site { service settings mount }
    vnode_workflow::Head { name args caller seed started_ms retention_ms state wake_ms steps events
        }
}

enums! {
    guest_sdk::Aggregate { Single Sum Concat AllOk Cursor }
    guest_sdk::Consistency { Causal Strong }
    guest_sdk::Format { Text Markdown }
    guest_sdk::Kind { Read Write Each Coverage CoverageWrite Any }
    guest_sdk::Merge { Nothing LastWrite Siblings Custom(0) }
    guest_sdk::Replica { Primary Fallback }
    guest_sdk::Reply { Nil Bool(0) Int(0) Double(0) BigNumber(0) Simple(0) Bulk(0) Verbatim(0 1)
        Error(0) Array(0) Map(0) Set(0) }
    guest_sdk::app::prelude::log::Level { Error Warn Info Debug Trace }
    guest_sdk::app::prelude::store::Lifetime { Unlimited Until(0) Unchanged }
    guest_sdk::app::prelude::store::Projection { Keys Rows }
    guest_sdk::app::prelude::workflow::State { Running Stuck Completed Failed Cancelled }
    guest_sdk::args::Count { Zero One Optional Many }
    guest_sdk::log::Level { Error Warn Info Debug Trace }
    guest_sdk::prelude::Projection { Keys Rows }
    guest_sdk::prelude::store::Lifetime { Unlimited Until(0) Unchanged }
    guest_sdk::testing::Door { Batch Typed }
    vnode::Ran { All Left(0) Overran(0) }
    vnode::backup::BackupAnswer { Done Lost Page(0 1) }
    vnode::backup::BackupRequest { Read(0) Unwatch(0) Hold(0 1) Restore(0) Import(0) }
    vnode::comparison::Standing { Runs Ended(0) GivenUp(0) }
    vnode::failure::Failure { Refused(code message) Trap(partition why) Deadline(command budget)
        Busy(partition queued) Down(partition service why) Store(partition why) Full(partition why)
        TooBig(0) Usage(0) NotActive(0) NotDurable Moving(partition) Resized PeerGone(node)
        Unreachable(node) NobodyUp(partition) NoReplicas(0) Incomplete(0) Unanswered(0)
        Elsewhere(code message) PeerBusy(node waiting) Draining Timeout(within limit)
        NoPrimary(partition) Unconfirmed(partition) }
    vnode::origin::Origin { Waiter Task(0) Message(0) }
    vnode::replica::Fetched { Same Nothing Object(0) }
    vnode::replica::Summed { NotYet Same Leaves(0) }
    vnode::request::ReplyTo { Connection(executor connection seq) Peer(executor link id) Task(0)
        Entruster(0) Flight(executor flight holder) Nobody Primary(0) Detour(0) Subscribers(0) }
    vnode::request::Work { Command Each Look Merge Fetch Page Forget Leaves Leaf Tombstones Reap
        Once Claim Replicate Notify Tasks Watch Backup Rows }
    vnode::service::Ended { Ok Error Trap Timeout Busy }
    vnode::service::TaskOutcome { Done Rejected Deferred }
    vnode::strong::Event { Changed Tick Answered(0 1 2) }
    vnode::tasks::TaskRequest { Take(0 1) DeadLetters(0) Get(0) Settle(0 1) }
    vnode_access::LoginError { Wrong Throttled(seconds) }
    vnode_access::secret::SecretError { Length LikeToken System(0) }
    vnode_api::backup::HoldAction { Begin Renew End }
    vnode_api::backup::LeaseStep { Import(service) Renew End }
    vnode_api::changes::ChangeAction { Join Leave Replace ForceReplace ForceRemove Down Location
        Weight Resize Other(0) }
    vnode_api::cluster::MemberStatus { Joining Valid Leaving Exiting Down Other(0) }
    vnode_api::command::Argument { Text(0) Binary(0) Inexact(0) }
    vnode_api::command::StreamLine { Items(node partition items version) Failed(error) }
    vnode_api::node::EventKind { Member Claimant Plan Transfer Rollout Trap Other(0) }
    vnode_api::node::StorageBackend { Disk Memory Other(0) }
    vnode_api::node::SyncMode { Always Interval Never Other(0) }
    vnode_api::node::Verdict { Ok Degraded Down Other(0) }
    vnode_api::ring::HashFunction { V1 EtfSha1 Slots Other(0) }
    vnode_api::ring::ReplicaKind { Primary Fallback Other(0) }
    vnode_api::rollout::GateState { Waiting Watching TooLittleTraffic Good Guarding Other(0) }
    vnode_api::rollout::GuardState { Off On Lifted Other(0) }
    vnode_api::rollout::Key { Text(0) Binary(0) }
    vnode_api::rollout::RolloutAction { Pause Advance Finalize Rollback Other(0) }
    vnode_api::rollout::RolloutState { Running Paused Done Finalized RollingBack RolledBack Other(0)
        }
    vnode_api::service::Aggregate { Single Sum Concat AllOk Cursor Other(0) }
    vnode_api::service::CommandKind { Read Write Each Coverage CoverageWrite Any Other(0) }
    vnode_api::service::Consistency { Causal Converting Strong Other(0) }
    vnode_api::service::MergePolicy { LastWrite Siblings Custom Other(0) }
    vnode_api::service::Placement { Sharded Single Other(0) }
    vnode_api::service::VnodeState { Running Working Down Other(0) }
    vnode_api::shadow::DifferenceKind { Reply Effects Other(0) }
    vnode_api::shadow::ShadowState { Running Ended GivenUp Other(0) }
    vnode_api::transfers::TransferKind { Ownership Hinted Repair Resize Other(0) }
    vnode_api::transfers::TransferPhase { Waiting Copying Dual Flip Cleanup Other(0) }
    vnode_api::transfers::TransferState { Waiting Running Other(0) }
    vnode_backup::Error { Destination(why next) Storage(place why) Damaged(place why) Absent(place
        why) Refused(why next) Answer(0) HalfRestored(0) Interrupted Cluster(0) System(0) }
    vnode_backup::format::FormatError { Version(0) Checksum Malformed(0) }
    vnode_backup::lines::Line { Header(0) Row(0 1) End }
    vnode_bench::BenchError { Connect(node source) Tls(node source) Files(0) Stopped Refused(node
        words) NoNode Keys(0) Fault(label why) System(0) Thread Histogram(0) }
    vnode_bench::Progress { Filled(0 1) Window(0) Mark(0) }
    vnode_cluster::ClusterError { Consensus(0) Standing(0) Directory(path source)
        NobodyAnswers(contacts) Copy(node address) OtherReplicas(0) Found(0) }
    vnode_cluster::ProposeError { Refused(0) NoClaimant Unknown }
    vnode_cluster::hello::DialError { Connect(address kind) Timeout(address) Garbled(address why)
        Stranger(address what) Refused(address reason) NoTls(address) Untrusted(address why)
        OtherCertificate(address node names) OtherNode(address found wanted) }
    vnode_cluster::hello::GreetError { Timeout Garbled(0) Untrusted(0) Refused(0) }
    vnode_cluster::join::Decision { Join(0) Found Wait(0) }
    vnode_cluster::join::JoinError { Dial(0) Silent(address) Refused(0) Failed(address why)
        HasMembers(others) AlreadyMember Removed Joining Itself(address) OtherReplicas(0)
        Purged(service) Strong(service) Denied(why) Unprotected Cluster(0) }
    vnode_cluster::join::NotAdmitted { Denied(0) NotYet(0) }
    vnode_cluster::link::CallError { NotSent(0) Busy TooLong(0) Timeout Lost(0) }
    vnode_cluster::link::Ended { Closed Silent Wire(0) }
    vnode_cluster::peers::PeerError { Unknown(node) Unreachable(node why) Busy(node) TooLong(node
        bytes) Timeout(node) Lost(node why) }
    vnode_cluster::peers::Verdict { Up Down }
    vnode_cluster::raft::ConsensusError { Open(0) Config(0) Stopped(0) }
    vnode_cluster::raft::log::LogError { Frames(0) Record(path offset source) Encoding(0) Gap(path
        expected found) }
    vnode_cluster::raft::machine::OpenError { Log(0) Snapshots(0) Directory(path source)
        LogMissing(path) }
    vnode_cluster::raft::recover::RecoverError { Log(0) Snapshots(0) Nothing(path) }
    vnode_cluster::raft::voters::Change { Learn(0) Vote(0) Forget(0) }
    vnode_cluster::raft::voters::Contact { Current Behind Lost(0) }
    vnode_cluster::recovery::Recovered { Voter(0) Alone }
    vnode_cluster::recovery::RecoveryError { Standing(0) Nothing(directory) Consensus(0) }
    vnode_cluster::wire::Answer { Welcome(node cluster) Refused(reason) }
    vnode_cluster::wire::Message { Request(id body) Reply(id body) Busy(id) Tell(body) Ping Pong }
    vnode_cluster::wire::Purpose { Control Requests Bulk }
    vnode_cluster::wire::WireError { FrameTooLong(found max) FrameCut(found expected)
        MessageTooLong(found max) Malformed(what why) Broken(0) }
    vnode_config::ConfigError { Read(path source) Syntax(path line message) Unknown(key origin near)
        Value(key why origin) }
    vnode_config::Consistency { Causal Strong }
    vnode_config::GuestSource { BuiltIn(0) File(0) }
    vnode_config::HashId { V1 EtfSha1 Slots }
    vnode_config::Kind { Text Word Number Size Time Address Switch Path List }
    vnode_config::LogFormat { Auto Text Json }
    vnode_config::Origin { Default Flag(0) Env(0) File(path line) }
    vnode_config::Placement { Sharded Single }
    vnode_config::StorageKind { Disk Memory }
    vnode_config::SyncMode { Always Interval Never }
    vnode_files::grant::Grant { Download(0 1) Upload(0 1) }
    vnode_handoff::sending::Stop { Held(0) Failed(0) }
    vnode_handoff::status::TransferState { Running Waiting }
    vnode_handoff::transfers::Phase { Waiting Copying Dual Flip Cleanup }
    vnode_history::HistoryError { Off Gone TooOld(0) Erased Failed(0) }
    vnode_history::feed::Start { Oldest Latest At(0) }
    vnode_history::past::PastRequest { Begin Rows(0 1) Records(0 1) }
    vnode_history::snapshot::SnapshotRequest { Describe Read(0 1) }
    vnode_host::cli::Color { Auto Always Never }
    vnode_host::cli::Command { Run(0) Call(0) Status Cluster(0) Ring(command) Transfers(watch
        command) Vnode(0) Service(0) Guest(0) Node(0) Inspect(file) Check(file) New(0) Build(dir)
        Dev(0) Config(0) Tls(0) Recover(0) Bench(0) Completions(shell) Man(dir) Import(0) Logs(0)
        HotKeys(0) User(0) Export(service) Backup(0) }
    vnode_host::cli::Exit { Ok Failed Usage Unhealthy WaitRanOut Refused }
    vnode_host::cli::Format { Text Json }
    vnode_host::conformance::Outcome { Passed Failed Skipped }
    vnode_outbound::Denial { Url(0) Restricted(name) Secret(0 1) }
    vnode_outbound::Error { Denied(0) Timeout(0) ResponseTooBig(0) Redirect(0) Failed(0) TooBig(0)
        Aborted(0) Invalid(0) Refused(0 1) }
    vnode_outbound::Payload { Whole(0) Streamed(0) }
    vnode_protocol::descriptor::Aggregate { Single Sum Concat AllOk Cursor }
    vnode_protocol::descriptor::CommandKind { Read Write Each Coverage CoverageWrite Any }
    vnode_protocol::descriptor::DescriptorError { ServiceName(0) Reserved(0) CommandCount(count max)
        CommandName(0) Twice(0) Command(command why) Schema(from writes) }
    vnode_protocol::descriptor::MergePolicy { LastWrite Siblings Custom }
    vnode_protocol::resp::Protocol { Resp2 Resp3 }
    vnode_protocol::resp::builtin::After { Continue Close Kill(0) }
    vnode_protocol::resp::builtin::Gate { Open Locked }
    vnode_protocol::resp::builtin::Next { Replied(0) Node(0) Guest(0) }
    vnode_protocol::resp::builtin::NodeCommand { Preflist Wished Replicas Ring Status Subscription
        Publish Watch SlowLog Slots }
    vnode_protocol::resp::catalog::Target { Builtin(0) Guest(0) }
    vnode_protocol::resp::codec::Progress { Complete(consumed) Incomplete(needed) }
    vnode_protocol::resp::codec::ProtocolError { MultibulkLength BulkLength ExpectedDollar(0)
        ExpectedCrlf InlineTooBig UnbalancedQuotes TooBig(0) }
    vnode_protocol::resp::codec::TooBig { Argument(bytes max) Arguments(count max) Request(bytes
        max) }
    vnode_protocol::resp::value::Value { Nil Bool(0) Int(0) Double(0) BigNumber(0) Simple(0) Bulk(0)
        Verbatim(format text) Error(code message) Array(0) Map(0) Set(0) }
    vnode_protocol::resp::wire::ReplyError { Truncated Trailing(0) Kind(0) Malformed(0) TooDeep
        TooMany(0) TooLong(bytes max) }
    vnode_replica::AliasState { Idle Filling Retiring }
    vnode_replica::Compared { Same Nothing Other(0) }
    vnode_replica::RangeOperation { Read Delete }
    vnode_replica::ReplicaError { Object(0) Store(0) }
    vnode_replica::tasks::Action { Timer(name at_ms every_ms run) Message(service run) Http(request
        on_response) }
    vnode_replica::tasks::Deferred { Add(0 1) Cancel(0) Publish(0) }
    vnode_replica::tasks::HoldStep { Begin Renew End }
    vnode_replica::tasks::Kind { Timer Message Http }
    vnode_replica::tasks::Settlement { Succeeded Failed(0 1) Revived Discarded }
    vnode_ring::Answer { Applied Durable Absent Failed }
    vnode_ring::Change { Join Leave Replace(by) ForceReplace(by) ForceRemove Location(0) Weight(0)
        Resize(partitions n) }
    vnode_ring::ClaimError { Nobody Duplicate(node) NoReplicas }
    vnode_ring::CoverageError { Missing(n partitions) }
    vnode_ring::Cure { AddNodes(count location) SmallerN(n) }
    vnode_ring::HashId { V1 EtfSha1 Single Slots }
    vnode_ring::IndexError { RingSize(found) Partition(found ring_size) HashId(found) }
    vnode_ring::Life { Absent Expired Until(0) }
    vnode_ring::MapError { NotTheBeginning NotMember(node) NameTaken(node) TooManyMembers
        OtherRing(node wanted wanted_hash found hash) OnlyMember(node) Status(node status wanted)
        NotJoining(by status) AlreadyReplacement(by node) NothingStaged StalePlan(found current)
        NobodyLeft Location NoTransfer(partition attempt) Rollout(0) Resize(0) Service(0) User(0) }
    vnode_ring::MapEvent { Founded(0) JoinStaged(node card size hash location) ChangeStaged(0)
        StagedCleared PlanCommitted(plan owners) MarkedDown(0) Returned(node card) HandedOver(0)
        TransfersRenewed(0) Left(0) TransfersLimited(0) Rollout(service event) Resize(0)
        Recovered(0) Replaced(node old_number card) Service(0) Reconfigured(0) User(0 1) }
    vnode_ring::MemberStatus { Joining Valid Leaving Exiting Down }
    vnode_ring::Merged { Ours Theirs Both }
    vnode_ring::ObjectError { Malformed(what source) UnknownFormat(what found expected)
        TrailingBytes(what count) ContextOrder(actor) VersionOrder(dot) UncoveredVersion(dot)
        TokenChecksum TooManyActors(count) TooManyVersions(count) }
    vnode_ring::Outcome { Waiting Enough Impossible }
    vnode_ring::Place { Here(0) There(0 1) Nowhere }
    vnode_ring::QuorumError { Replicas(n) NothingNeeded AboveReplicas(requirement wanted n) }
    vnode_ring::ReplicaKind { Primary Fallback(instead_of) }
    vnode_ring::Requirement { Answers Primaries Durable Nodes }
    vnode_ring::ResizeError { Size(found) Step(from found) Same(from) Replicas(n) Alone
        Transfers(count) Rollout(service) Member(node status) Filling(from to) Cleaning(left) None
        NotFilled(node) NotSealed }
    vnode_ring::ResizeEvent { Filled(id node) Flipped(id) Cleaned(id node) }
    vnode_ring::ResizeStage { Filling(before filled) Cleaning(left) }
    vnode_ring::RingError { NameLength(found) NameCharacter(found at) OwnerCount(size owners) }
    vnode_ring::Role { Primary Fallback }
    vnode_ring::RolloutError { UnderWay(service version stage) None(service) Same(service digest)
        OtherVersion(service node found wanted) Unreadable(version reads_from written) Older(version
        reads stored) OneWay(version writes read) Stale(found current) NotReady(node) Paused(why)
        NotDone(stage) AtTheEnd Transfers(count) }
    vnode_ring::RolloutEvent { Begun(from to terms by) Reported(id step node outcome) Advanced(id
        step unreachable) Paused(id why) Resumed(id) RolledBack(id why) Finalized(id) }
    vnode_ring::Stage { Distributing Canary Wave(0) Done Finalized RolledBack }
    vnode_ring::TreeError { Length(found) UnknownFormat(found) }
    vnode_ring::access::Denied { Role(has needs) Service(0) Key(0) Channel(0) }
    vnode_ring::access::Resource { Cluster AllServices Service(0) Key(0 1) AnyKey(0) Channel(0)
        Pattern(0) }
    vnode_ring::access::Role { Read Write Deploy Admin }
    vnode_ring::access::UserError { Invalid(0) Unknown(0) Exists(0) NoAdmin Last(0) TooManyUsers
        TooManyTokens(0) }
    vnode_ring::access::UserEvent { Added(0 1) Changed(0 1) Removed(may_be_last) TokenIssued(0)
        TokensRevoked(keep) }
    vnode_ring::etf::Term { Atom(0) Binary(0) }
    vnode_ring::rollout::gate::Verdict { Good TooLittle(commands wanted) Breach(0) }
    vnode_ring::rollout::guard::Cause { Versions Nondeterminism(0) }
    vnode_ring::rollout::guard::Distance { Same Reordered Different }
    vnode_ring::rollout::shadow::Expected { Nothing Anything Of(0) }
    vnode_ring::rollout::shadow::Side { Reply Effects }
    vnode_ring::service::Guarding { Off On Lifted }
    vnode_ring::service::Mode { Causal Converting Strong }
    vnode_ring::service::Placement { Sharded Single }
    vnode_ring::service::ServiceError { Exists(0) Unknown(0) Hides(command owner) Unreadable(service
        oldest newest) Setting(0) RollingOut(0) TooMany Restoring(0) OtherRestore(0) }
    vnode_ring::service::ServiceEvent { Deployed(0) Adopted(0) Changed(0 1) FlagsChanged(0 1)
        Removed(0) Purged(0) RolloutBegun(service begun commands guarded) GuardLifted(0 1)
        Converted(0 1 2) UsesTasks(0) RestoreBegun(0) RestoreFinished(0 1) }
    vnode_ring::service::State { Serving Removed Purged }
    vnode_ring::strong::Admission { Run(0) Wait Redirect }
    vnode_ring::strong::Answer { Failed Report(0) Summary(0) Again Installed }
    vnode_ring::strong::Body { Probe Summarize Append(from batches settled) Overwrite(batches page
        position) }
    vnode_ring::strong::Effect { Send(0 1) Sync(term) }
    vnode_ring::strong::Installed { Done Partly Failed }
    vnode_rollout::deploy::DeployError { Unfit(0) OldMembers Store(0) Propose(0) Behind(node why) }
    vnode_runtime::backup::read::ReadError { Interrupted Unavailable(0) Damaged(0) }
    vnode_runtime::observe::counters::ReplicaOutcome { Ok Error Timeout }
    vnode_runtime::peer::rpc::Rpc { Page(0) Receive(0) Repair(0) Holdings Component(0) Samples(0 1)
        Gate(0) Compared(0 1) Transfers Vnodes Hear(0) Report Lineage(0 1) Manifest(0) Verify(0)
        Prepare(0) Applied(0 1) Findings(0 1) Undo(0) Handover(0 1) Notices(0) KeyCounts(0)
        Observe(0) Epoch }
    vnode_runtime::peer::rpc::observe::Observe { Clock HotKeys Logs(service after limit) }
    vnode_runtime::pubsub::Notice { Published(0 1) Changed(0) }
    vnode_runtime::pubsub::Topic { Channel(0) Pattern(0) }
    vnode_runtime::replication::handover::Stage { Returned Stopping Stopped }
    vnode_runtime::replication::lineage::Action { Compare Checkpoint Save }
    vnode_runtime::replication::replicas::To { Holder(0) Vnode(0 1 2) Here(0) }
    vnode_runtime::replication::transfer::Kind { Ownership Hinted Repair Resize }
    vnode_runtime::router::remote_coverage::Answer { Page(items count next version) Failed(code
        message) }
    vnode_runtime::router::reply::Reply { Whole(0) Array(0) }
    vnode_runtime::router::route::Route { One(partition hash) EachKey Coverage }
    vnode_runtime::scheduler::blocking_pool::Work { Commands(0) Page(0) }
    vnode_runtime::scheduler::inbox::Message { Connect(0) Move(0) Peer(0) Request(0) Send(0 1)
        Here(0) Look(0) Replies(0) Returned(0 1) Page(0 1) Inspect(0) Drain(0) End ConnectStream(0)
        }
    vnode_server::node::GuestError { None NotBuiltIn(name) Read(path source) Load(from source)
        Twice(name first second) Engine(0) Cache(path source) }
    vnode_server::node::NodeError { Guest(0) Listen(address purpose source) DataDir(0)
        OtherRing(setting found wanted place) Tls(0) Cluster(0) Join(address source) Index(0)
        Name(0) Store(0) System(what source) }
    vnode_sql::Error { Foreign Overtaken ReadOnly Query(why) Sqlite(0) File(0) }
    vnode_store::Ahead { Far Near }
    vnode_store::Durability { Always Interval(0) Never }
    vnode_store::Health { Good ReadOnly(path why) }
    vnode_store::Page { More Last }
    vnode_store::Verdict { Now Wait Failed }
    vnode_wasm::Answer { Ok(effects reply) Error(code message) Deferred }
    vnode_wasm::EffectError { NoOwner Invocation(0 1) TooBig(0 1) Backlog Endpoint(0) Invalid(0) }
    vnode_wasm::GuestError { Trap(why frames) Deadline TooBig(0) Contract(0) }
    vnode_wasm::Hook { HandoffStarting(0) HandoffFinished(0) HandoffCancelled(0) Deleted }
    vnode_wasm::Lifetime { Unlimited Until(0) Unchanged }
    vnode_wasm::LoadError { TooLarge(bytes max) NotWasm CoreModule Invalid(0) Import(import)
        World(found expected) Types(expected why) Sleeps Describe(0) Migrate(from to error)
        Descriptor(0) }
    vnode_wasm::Refusal { BadRows KeyTooBig(bytes max) ValueTooBig(bytes max) WritesTooBig(max)
        OtherPlace(key here there) NoTag(prefix) ExpiryUnavailable ReadOnly TooManyCalls(max)
        BadCursor Object(0) FutureContext Store(0) Join(0) Schema(schema version from to) Overrun
        Lossy(key stored own) Migrate(written wanted error) Effect(0) }
    vnode_wasm::component_store::ComponentStoreError { Missing(digest) File(action path source)
        Other(wanted found) Load(0) }
    vnode_workflow::Action { Call(0) Http(0) Sleep(0) Event(0) Patch }
    vnode_workflow::Fault { Diverged(step why) Crashed(0) Interrupted }
    vnode_workflow::Kind { Call Http Sleep Event Patch }
    vnode_workflow::Phase { Waiting(until_ms) InFlight Attempted(result retry_after_ms)
        Finished(result at_ms) Abandoned }
    vnode_workflow::Refusal { EventName Full Final NotStuck }
    vnode_workflow::State { New Running Stuck(why since_ms) Finished(result at_ms) }
    vnode_workflow::commands::Command { Signal Cancel Retry Terminate Status Show List Unfinished
        Step Wake }
}
