// The parts of the HTTP API that the dashboard reads. /v1/openapi.json describes the fields.

declare namespace Api {
  interface Session {
    access_control: boolean;
    user: string | null;
    role: string | null;
  }
  interface HealthProblem {
    code: string;
    text: string;
    since?: string | null;
    hint?: string | null;
  }
  interface Status {
    verdict: string;
    problems: HealthProblem[];
    as_seen_by: string;
    version: string;
    uptime_seconds: number;
    storage_used_bytes?: number;
  }
  interface Event {
    id: number;
    at: string;
    kind: string;
    text: string;
  }

  interface Member {
    name: string;
    status: string;
    up: boolean;
    votes: boolean;
    ring_share: number;
    partitions: number;
    next_partitions: number;
    host_version: string | null;
    location: string | null;
    weight: number;
    addresses: { resp: string; http: string };
    guests: { name: string; version: string; digest: string; next_digest?: string | null }[];
  }
  interface Change {
    action: string;
    node: string;
    by?: string;
    location?: string | null;
    weight?: number;
    ring_size?: number;
  }
  interface Cluster {
    as_seen_by: string;
    epoch: number;
    claimant: string | null;
    ring_size: number;
    n: number;
    resize: { from: number; to: number; stage: string } | null;
    moving_ranges: number;
    members: Member[];
    staged: Change[];
  }
  interface Move {
    partition: number;
    from: string;
    to: string;
  }
  interface Ring {
    size: number;
    epoch: number;
    hash: string;
    owners: string[];
    pending: Move[];
    fallbacks: { partition: number; nodes: string[] }[];
  }
  interface Preflist {
    key: string;
    service: string;
    hash: string;
    replicas: { partition: number; node: string; kind: string; instead_of?: string }[];
  }
  interface Cost {
    partitions: number;
    objects: number;
    bytes: number;
    estimated_seconds: number;
  }
  interface Plan {
    id: string;
    changes: Change[];
    warnings: string[];
    moves: Move[];
    members: { name: string; status: string | null; partitions: number; next_partitions: number }[];
    transfers: (Cost & { from: string; to: string; lossy: boolean })[];
    resize?: { from: number; to: number; bytes: number; estimated_seconds: number } | null;
    total: Cost & { unknown_partitions: number };
    safety: { n: number; nodes: { bad: number[] }; locations: { bad: number[] }; cures: string[] };
  }
  interface Transfer {
    id: number;
    kind: string;
    service: string | null;
    partition: number | null;
    from: string;
    to: string;
    state: string;
    phase: string;
    done_ratio: number;
    bytes: number | null;
    moved_bytes: number;
    rate_bytes_per_second: number;
    eta_seconds: number | null;
    reason: string | null;
  }
  interface Transfers {
    running: number;
    transfers: Transfer[];
    silent: string[];
    limits: {
      in: number;
      out: number;
      bytes_per_second: number;
      paused: boolean;
      node: { paused: boolean };
    };
  }

  interface Sample {
    time: string;
    clients: number;
    services: Record<string, { commands: number; failed: number; latency_counts: number[] }>;
  }
  interface CommandStats {
    service: string;
    command: string;
    ok: number;
    error: number;
    trap: number;
    timeout: number;
    busy: number;
    latency_counts: number[];
  }
  interface Stats {
    samples: Sample[];
    latency_bounds_us: number[];
    commands_seconds: number;
    commands: CommandStats[];
  }
  interface TraceStep {
    node: string;
    partition: number;
    kind: string;
    outcome: string;
    microseconds: number;
  }
  interface CommandReply {
    value: unknown;
    replicas?: TraceStep[];
  }
  interface HotKeys {
    keys: { service: string; key: unknown; per_second: number }[];
  }
  interface SlowLog {
    entries: {
      id: number;
      time: string;
      duration_us: number;
      arguments: unknown[];
      client: string;
      stages?: Record<string, number>;
    }[];
  }
  interface LogEntry {
    time: string;
    node: string;
    partition: number | null;
    level: string;
    kind: string;
    message: string;
  }
  interface Logs {
    entries: LogEntry[];
    silent: string[];
  }

  interface Command {
    name: string;
    summary: string;
    syntax: string;
    kind: string;
  }
  interface Service {
    name: string;
    version: string;
    digest: string;
    commands: Command[];
    n: number;
    r: number;
    w: number;
    merge: string;
    schema_writes: number;
    consistency: string;
    placement: string;
    config: Record<string, string>;
    in_sync: { members: string[]; ranges: number[] }[];
    versions?: { partitions: string[]; rollout?: Rollout | null } | null;
  }
  interface Services {
    services: Service[];
  }
  interface Vnode {
    service: string;
    partition: number;
    node: string;
    state: string;
    kind: string;
    why?: string | null;
    mailbox: number;
    version: string;
    objects: number;
    bytes: number;
    guest_memory_bytes: number;
    traps: number;
    restarts: number;
  }
  interface Vnodes {
    vnodes: Vnode[];
  }

  interface Release {
    version: string;
    digest: string;
  }
  interface GateSample {
    commands: number;
    errors: number;
    traps: number;
    p99_microseconds: number | null;
  }
  interface Writes {
    restored: unknown[];
    kept: unknown[];
    gaps: string[];
  }
  interface Rollout {
    service: string;
    id: number;
    from: Release;
    to: Release;
    state: string;
    stage: string;
    moved: number;
    partitions: number;
    waits_for: string[];
    unreachable: string[];
    paused?: string | null;
    why?: string | null;
    soak_milliseconds: number;
    all_at_once: boolean;
    expected_divergence: string[];
    guard: string;
    writes?: Writes | null;
    gate?: {
      state: string;
      text: string;
      watched_milliseconds: number;
      new: GateSample;
      old: GateSample;
    } | null;
  }
  interface RolloutPlan {
    from: Release;
    to: Release;
    way_back: boolean;
    guarded: boolean;
    migrates: boolean;
    warnings: string[];
    soak_milliseconds: number;
    stages: { stage: string; partitions: number }[];
    changes: {
      added: string[];
      removed: string[];
      changed: { command: string; what: string[] }[];
      needs_force: string[];
    };
  }
  interface Differences {
    rollout: number;
    commands: {
      command: string;
      tally: {
        compared: number;
        replies_differ: number;
        effects_differ: number;
        traps: number;
        overruns: number;
      };
      example: { key: string; what: string; running: string; shadow: string } | null;
    }[];
  }
  interface Workflow {
    id: string;
    name: string;
    state: string;
    started_at_ms: number;
    finished_at_ms: number | null;
    step_count: number;
    error: string | null;
  }
  interface Workflows {
    workflows: Workflow[];
    counts: Record<string, number>;
    complete: boolean;
  }
  interface WorkflowStep {
    name: string;
    kind: string;
    target: string;
    state: string;
    attempts: number;
    begun_at_ms: number;
    due_at_ms: number | null;
    finished_at_ms: number | null;
    result: unknown;
    error: string | null;
  }
  interface WorkflowDetails extends Workflow {
    args: unknown[];
    result: unknown;
    cancel_requested: boolean;
    unread_events: string[];
    steps: WorkflowStep[];
  }
  interface RowName {
    key: unknown;
    kind?: string;
    table?: string;
    label?: string;
  }
  interface EntityRow extends RowName {
    value: unknown;
    expires?: string;
  }
  interface ChangedRow extends RowName {
    before: unknown;
    after: unknown;
  }
  interface Entity {
    tag: unknown;
    partition: number;
    nodes: string[];
    rows: EntityRow[];
    tasks: { action: string; due: string | null; attempts: number; error: string }[];
    workflows: Workflow[];
    next: string | null;
  }
  interface EntityChange {
    id: string;
    time: string;
    source: string;
    command: string;
    args: unknown[];
    reply: unknown;
    withheld: boolean;
    caller: string | null;
    version: string | null;
    effects: string[];
    rows: ChangedRow[];
  }
  interface EntityHistory {
    changes: EntityChange[];
    since: string;
    next: string | null;
  }
  interface EntityRestored {
    changes: number;
    rows: ChangedRow[];
    effects: { action: string }[];
    effect_count: number;
  }
}

/** What can be put into an element. Strings and numbers always become text nodes. */
type Content = Node | string | number | false | null | undefined | Content[];

/** One page of the dashboard. It lives until another page is opened. */
interface Page {
  content: Content;
  /** Fetches what the page shows. */
  load(): Promise<unknown>;
  render(): void;
  close?(): void;
}
