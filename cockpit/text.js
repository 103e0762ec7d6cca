// Formats numbers, times and the daemon's keywords for display. A missing value is shown as a dash.

/**
 * Formats 0.63 as `63 %`.
 * @param {number | undefined} share
 */
export function percent(share) {
    return share === undefined ? "–" : `${Math.round(share * 100)} %`;
}

/**
 * Formats a local time of day, with the date unless it is today.
 * @param {number} ms since the Unix epoch
 */
export function localTime(ms) {
    const time = new Date(ms);
    /** @type {Intl.DateTimeFormatOptions} */
    const options = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
    if (time.toDateString() !== new Date().toDateString())
        Object.assign(options, { month: "short", day: "numeric" });
    // Some locales use special spaces, which would be escaped as invisible characters.
    return time.toLocaleString(undefined, options).replace(/\s/gu, " ");
}

/**
 * Formats a throughput in MB/s.
 * @param {number | undefined} bytes per second
 */
export function rate(bytes) {
    return bytes === undefined ? "–" : `${(bytes / 1e6).toFixed(1)} MB/s`;
}

/**
 * Formats 0.12 as `+12 %`, and 0.012 as `+1.2 %`.
 * @param {number} share
 */
export function gain(share) {
    const size = Math.abs(share * 100);
    return `${share < 0 ? "−" : "+"}${size.toFixed(size < 9.95 ? 1 : 0)} %`;
}

/**
 * Formats a gain's confidence interval as `+8.0 % to +16 %`.
 * @param {Gain} measured
 */
export function interval({ low, high }) {
    return `${gain(low)} to ${gain(high)}`;
}

/**
 * Formats a length of time in its largest sensible unit.
 * @param {number} seconds
 */
export function duration(seconds) {
    if (seconds < 120)
        return `${Math.round(seconds)} s`;
    return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/**
 * Whether a guest is busy, and its speed cannot be known because it may be spinning.
 * @param {Guest} guest
 */
export function isSpeedUnknown({ Speed, Lost }) {
    return Speed === undefined && Lost !== undefined;
}

/**
 * Describes the p99 of a guest's waiting, who causes it, and whether it meets the guest's target.
 * @param {Guest} guest
 */
export function tail({ WaitP99Ms: p99, WaitCause: cause, LatencyTargetMs: target }) {
    const lines = [p99 === undefined ? "not measured" : `${p99.toFixed(2)} ms`];
    if (cause)
        lines.push(`${cause.guest_name} causes ${percent(cause.part)} of its waiting`);
    if (target !== undefined)
        lines.push(`its target of ${target} ms is ${p99 === undefined ? "not checked" : p99 > target ? "missed" : "met"}`);
    return lines;
}

/**
 * Describes a guest's part of the host's memory.
 * @param {NonNullable<Guest["Memory"]>} part
 */
export function footprint({ resident_mib: resident, working_set_mib: used, cold_mib: cold, swapped_mib: swapped }) {
    const use = used === undefined ? "its working set is not measured" : `${used} MiB in its working set, ${cold} MiB cold`;
    return [`${resident} MiB resident`, use, ...(swapped ? [`${swapped} MiB in the host's swap`] : [])];
}

/**
 * Lists what a guest loses to each resource, the most first.
 * @param {NonNullable<Guest["Lost"]>} lost
 * @param {boolean} areBounds whether it may lose more
 */
export function losses({ cpu, quota, disk, memory, cache, network = 0 }, areBounds) {
    /** @type {[part: number, to: string][]} */
    const parts = [[cpu, "CPUs"], [quota, "its quota"], [disk, "disks"], [memory, "memory"], [cache, "shared cores and caches"],
        [network, "the network"]];
    const lines = parts.filter(([part]) => part >= 0.005).sort(([a], [b]) => b - a).map(([part, to]) => `${percent(part)} to ${to}`);
    if (areBounds)
        return lines.length ? lines.map(line => `at least ${line}`) : ["nothing that this host can see"];
    return lines.length ? lines : ["nothing"];
}

/**
 * Describes an application's own figure, or why it is ignored.
 * @param {NonNullable<Guest["Figure"]>} supplied
 */
export function figure({ source, metric, work_per_s: work, latency_s: latency, problem }) {
    if (problem)
        return [`ignored: ${problem}`];
    const origin = `${metric}, from ${source}`;
    if (work !== undefined)
        return [`${Number(work.toPrecision(3))} per second`, origin];
    return [latency === undefined ? "nothing counted yet" : `${Number((latency * 1000).toPrecision(3))} ms per request`, origin];
}

/**
 * Formats a count with its noun: `1 guest`, `2 guests`.
 * @param {number} n
 * @param {string} word
 */
export function count(n, word) {
    return `${n} ${word}${n === 1 ? "" : "s"}`;
}

/**
 * Whether a knob bounds a guest's CPU time, as it does for turns.
 * @param {string} knob
 */
export function isCpuLimit(knob) {
    return knob === "cpu.quota" || knob === "cpu.reservation";
}

/**
 * Formats a knob's value. A CPU quota comes in µs per 100 ms, and a reservation in µs per 8 ms. Both are negative if there is none.
 * @param {string} knob
 * @param {string} value
 */
export function knobValue(knob, value) {
    if (!isCpuLimit(knob) || !/^-?\d+$/.test(value))
        return value;
    if (knob === "cpu.reservation")
        return Number(value) < 0 ? "none" : `${(Number(value) / 1e3).toFixed(1)} of 8 ms for each vCPU`;
    return Number(value) < 0 ? "no limit" : count(Number((Number(value) / 1e5).toFixed(2)), "CPU");
}

/**
 * Describes the guest's bottleneck, or why it is not tuned.
 * @param {Guest} guest
 */
export function heldBack(guest) {
    if (guest.NotTuned)
        return `Not tuned: ${guest.NotTuned}`;
    const waits = guest.RunDelay === undefined ? "Waits" : `Waits ${percent(guest.RunDelay)} of its time`;
    switch (guest.Bottleneck) {
    case "none": return guest.Profile === "idle" ? "Nothing, it is idle" : "Nothing";
    case "cpu": return `${waits} for CPUs that others use`;
    case "io-service": return `${waits}: the threads that do its I/O get no CPU`;
    case "pinned-in": return `${waits} though other CPUs are idle: it may not use them`;
    case "co-scheduling": return "Its ranks wait for one that gets no CPU";
    case "disk": return "Others on the same disk get more than their weights stand for";
    case "disk-limit": return "The limit that is set on its disk";
    case "memory": return "It has too little memory";
    case "swap": return "It waits for memory that is in the host's swap";
    case "vcpus": return "Its vCPUs are all busy, and the host has idle CPUs";
    case "quota": return "Its quota of CPU time";
    case "cache": return "It shares cores or caches, and gets less done (tested only in simulation)";
    case "network": return "Its packets wait: for a full link, a limit on its NIC, or a CPU to carry them";
    case "unknown": return "Not known yet";
    default: return guest.Bottleneck;
    }
}

/**
 * For each mode: its label, what it does, and what switching to it will do.
 * @type {Record<string, { label: string, does: string, will: string }>}
 */
export const MODES = {
    observe: {
        label: "Observe",
        does: "Trimtab only watches: it changes nothing. In the mode Advise it also says what it would change.",
        will: "Trimtab will only watch.",
    },
    advise: {
        label: "Advise",
        does: "Trimtab says what it would change, and changes nothing.",
        will: "Trimtab will say what it would change, and change nothing.",
    },
    enforce: {
        label: "Enforce",
        does: "Trimtab changes what should help, measures, and takes back what did not.",
        will: "Trimtab will change on which CPUs guests run, and how much of the CPUs and disks each gets. It switches each change " +
            "on and off to measure it, keeps it as long as it helps and takes back the rest. You can undo each change here.",
    },
};

/** @type {Record<string, string>} The label of each verdict. */
export const VERDICTS = { pending: "on trial", kept: "kept", accepted: "kept", reverted: "taken back", advised: "advised" };
