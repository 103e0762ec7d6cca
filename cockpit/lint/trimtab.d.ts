// The parts of org.trimtab1 that the page reads. They are documented in daemon/tests/golden/org.trimtab1.*.xml.

/** Milliseconds since the Unix epoch, and a speed from 0 to 1. */
type Point = [time: number, speed: number];

interface Manager {
    Mode: string;
    Paused: boolean;
    Libvirt: string;
    Store: string;
    Cpus: string;
    Objective?: number;
    HostBusy?: number;
    HostPressure?: number;
    HostsOff?: HostOff[];
    Health?: string;
    Signs?: { text: string; strong: boolean; silenced: boolean; since: number }[];
}

interface HostOff {
    name: string;
    state: string;
    since: number;
}

interface Guest {
    Uuid: string;
    Name: string;
    State: string;
    Weight: number;
    Bottleneck: string;
    Profile: string;
    Originals: [knob: string, original: string, set: string][];
    GoingBack: Partial<Record<string, string>>;
    Vcpus?: number;
    Job?: string;
    CpuCores?: number;
    RunDelay?: number;
    WaitP99Ms?: number;
    WaitCause?: { guest_name: string; part: number };
    LatencyTargetMs?: number;
    Memory?: { resident_mib: number; working_set_mib?: number; cold_mib?: number; swapped_mib?: number };
    Speed?: number;
    Lost?: Record<"cpu" | "quota" | "disk" | "memory" | "cache", number> & { network?: number };
    Gain?: Gain;
    Figure?: { source: string; metric?: string; work_per_s?: number; latency_s?: number; problem?: string };
    ReadBytesPerSecond?: number;
    WriteBytesPerSecond?: number;
    ReceivedBytesPerSecond?: number;
    SentBytesPerSecond?: number;
    JobState?: string;
    NotTuned?: string;
}

interface Core {
    socket: number;
    node: number;
    cache: number;
    cpus: number[];
    now: string[];
    planned: string[];
    sidecore: boolean;
}

interface Layout {
    decision?: number;
    why_none?: string;
    cores: Core[];
}

interface Gain {
    mean: number;
    low: number;
    high: number;
    since: number;
    seconds: number;
    range_only?: boolean;
}

interface Cluster {
    State: string;
    Admission: string;
    Reason?: string;
}

interface Peer {
    Address: string;
    Name?: string;
    Admission?: string;
    Reason?: string;
    Cpus?: number;
    CpusWanted?: number;
    MemoryMib?: number;
    MemoryFreeMib?: number;
    /** Guest names, from the method `Guests`. */
    names?: string[];
    /** Number of guests that did not fit into `names`. */
    more?: number;
}

interface Decision {
    id: number;
    time: number;
    guest: string;
    guest_name: string;
    why: string;
    changes: [uuid: string, name: string, knob: string, from: string, to: string][];
    guests: { guest_name: string; before: number; expected: number; after?: number; ratio_only?: boolean }[];
    expected: number;
    before?: number;
    after?: number;
    verdict: string;
    outcome: string;
}

interface Move {
    guest: string;
    from: string;
    to: string;
    state: string;
    began: number;
    why?: string;
    seconds?: number;
}

/** The record type that each of the manager's journal queries returns. */
interface JournalRecords {
    Decisions: Decision;
    Notes: { time: number; text: string };
    Speeds: { guest: string; speed: Point[] };
}
