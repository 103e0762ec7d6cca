// The expandable list rows for guests and decisions.

import { Chart } from "./chart.js";
import { cpuTime } from "./cpu-time.js";
import { fill, h, setText, show } from "./dom.js";
import {
    VERDICTS, duration, figure, footprint, localTime, gain, heldBack, interval, isCpuLimit, isSpeedUnknown, knobValue, losses, percent,
    rate, tail,
} from "./text.js";

/** @typedef {{ guest: Guest, points: Point[], events: import("./chart.js").Mark[], now: number }} GuestItem */
/** @typedef {{ decision: Decision, allowed: boolean }} DecisionItem */

/** The most guests, and the most changes, that a decision lists. */
const MAX_LISTED = 24;

/** @param {string[]} lines */
function shortened(lines) {
    return lines.length > MAX_LISTED ? [...lines.slice(0, MAX_LISTED), `and ${lines.length - MAX_LISTED} more`] : lines;
}

/** @param {string[][]} facts each a term followed by its values */
function factList(facts) {
    return facts.map(([term, ...values]) => h("div", {}, h("dt", {}, term), ...values.map(value => h("dd", {}, value))));
}

/**
 * A summary line that expands into a list of facts, which are computed only while it is expanded.
 * @template Item
 */
class Row {
    /**
     * @param {Element[]} summary
     * @param {Element[]} beside controls next to the summary
     */
    constructor(summary, ...beside) {
        this.facts = h("dl");
        this.details = h("details", { toggle: () => this.drawDetails() }, h("summary", {}, ...summary), this.facts);
        this.element = h("li", {}, this.details, ...beside);
    }

    drawDetails() {
        if (this.details.open && this.item)
            fill(this.facts, this.describe(this.item), factList);
    }

    /** @param {Item} item */
    update(item) {
        this.item = item;
        this.drawDetails();
    }

    /**
     * Returns the facts to list; subclasses override this.
     * @param {Item} _item
     * @returns {string[][]}
     */
    describe(_item) {
        return [];
    }
}

/** @param {Gain | undefined} measured */
function describeGain(measured) {
    if (!measured)
        return ["no trial has measured it"];
    return [
        measured.range_only
            ? `${interval(measured)} speed against untouched, depending on how much it spins`
            : `${gain(measured.mean)} speed against untouched (95 % interval: ${interval(measured)})`,
        `in ${duration(measured.seconds)} of work since ${localTime(measured.since)}, with failed trials and probation as cost`,
    ];
}

/** @param {Decision["guests"][number]} effect */
function describeEffect({ guest_name: name, before, expected, after, ratio_only: ratioOnly }) {
    if (!ratioOnly)
        return `${name}: ${percent(before)} without the change, ${percent(expected)} expected, ${percent(after)} with it`;
    const [hoped, seen] = [expected, after].map(to => to === undefined ? "–" : gain(to / Math.max(before, 0.001) - 1));
    return `${name}: ${hoped} expected, ${seen} with the change; it may be spinning, and the true change can then be larger`;
}

/** How often an expanded row asks why nothing is being done for its guest, how long it waits and where its CPU time goes, in ms. */
const POLL_EVERY = 5000;

/** @extends {Row<GuestItem>} */
export class GuestRow extends Row {
    /** @param {import("./daemon.js").Daemon} daemon asked for what has no signal, while the row is expanded */
    constructor(daemon) {
        const [name, speed, mean, range, held] = ["name", "speed", "mean", "range", "held"].map(name => h("span", { class: name }));
        const chart = new Chart();
        super([name, speed, h("span", { class: "gain" }, mean, range), chart.element, held]);
        this.name = name;
        this.speed = speed;
        this.mean = mean;
        this.range = range;
        this.held = held;
        this.chart = chart;
        this.daemon = daemon;
        this.polledAt = 0;
        this.cpuTime = h("div", { class: "cpu-time" });
        this.details.append(this.cpuTime);
    }

    drawDetails() {
        if (this.details.open && this.item && Date.now() - this.polledAt > POLL_EVERY) {
            this.polledAt = Date.now();
            this.daemon.whyNothing(this.item.guest.Uuid).then(reason => { this.reason = reason });
            this.daemon.figure(this.item.guest.Uuid).then(supplied => { this.figure = supplied });
            this.daemon.counters(this.item.guest.Uuid).then(counters => {
                this.wait = counters.wait_per_slice_ms;
                fill(this.cpuTime, counters, cpuTime);
                super.drawDetails();
            });
        }
        super.drawDetails();
    }

    /** @param {GuestItem} item */
    update(item) {
        const { guest } = item;
        setText(this.name, guest.Name);
        setText(this.speed, guest.Speed === undefined && guest.Profile === "idle" ? "idle" : percent(guest.Speed));
        setText(this.mean, guest.Gain && !guest.Gain.range_only ? gain(guest.Gain.mean) : "–");
        setText(this.range, guest.Gain ? interval(guest.Gain) : "");
        this.mean.classList.toggle("gains", (guest.Gain?.low ?? 0) > 0);
        this.mean.classList.toggle("loses", (guest.Gain?.high ?? 0) < 0);
        setText(this.held, heldBack(guest));
        this.chart.update({ ...item, name: guest.Name });
        super.update(item);
    }

    /** @param {GuestItem} item */
    describe({ guest }) {
        const turned = guest.Originals.map(([knob, original, set]) => {
            const back = guest.GoingBack[knob];
            return back === undefined
                ? `${knob}: ${knobValue(knob, set)}, was ${knobValue(knob, original)}`
                : `${knob}: going back to ${knobValue(knob, back)}`;
        });
        return [
            ...(this.reason ? [["Why it is still held back", this.reason]] : []),
            ["State", guest.State],
            ["vCPUs", String(guest.Vcpus ?? "–")],
            ["Weight", String(guest.Weight)],
            ["Uses", guest.CpuCores === undefined ? "–" : `${guest.CpuCores.toFixed(2)} CPUs`],
            ["Waits for a CPU", this.wait === undefined ? "–" : `${this.wait.toFixed(2)} ms before each time slice`],
            ["p99 of its waiting", ...tail(guest)],
            ...(guest.Memory ? [["Memory", ...footprint(guest.Memory)]] : []),
            ["Reads", rate(guest.ReadBytesPerSecond)],
            ["Writes", rate(guest.WriteBytesPerSecond)],
            ["Receives", rate(guest.ReceivedBytesPerSecond)],
            ["Sends", rate(guest.SentBytesPerSecond)],
            ...(guest.Job || guest.JobState ? [["Job", [guest.Job, guest.JobState].filter(Boolean).join(": ")]] : []),
            ...(isSpeedUnknown(guest) ? [["Speed", "not known: it may be spinning while it waits"]] : []),
            ...(guest.Lost ? [["Loses of its speed", ...losses(guest.Lost, isSpeedUnknown(guest))]] : []),
            ...(this.figure ? [["Its own figure", ...figure(this.figure)]] : []),
            ["Gain by Trimtab", ...describeGain(guest.Gain)],
            ["Changed by Trimtab", ...(turned.length ? turned : ["nothing"])],
        ];
    }
}

/** @extends {Row<DecisionItem>} */
export class DecisionRow extends Row {
    /** @param {(id: number, button: HTMLButtonElement) => void} undo */
    constructor(undo) {
        const [time, why, verdict, effect] = ["time", "why", "verdict", "effect"].map(name => h("span", { class: name }));
        /** @type {HTMLButtonElement} */
        const button = h("button", { class: "secondary", click: () => this.item && undo(this.item.decision.id, button) }, "Undo");
        super([time, why, verdict, effect], button);
        this.time = time;
        this.why = why;
        this.verdict = verdict;
        this.effect = effect;
        this.button = button;
    }

    /** @param {DecisionItem} item */
    update(item) {
        const { decision, allowed } = item;
        const { before, after, verdict } = decision;
        setText(this.time, localTime(decision.time));
        setText(this.why, decision.why);
        setText(this.verdict, VERDICTS[verdict] ?? verdict);
        this.verdict.className = `verdict label ${verdict}`;
        setText(this.effect, before && after ? `${gain(after / before - 1)} in its trial` : `${gain(decision.expected)} expected`);
        this.button.setAttribute("aria-label", `Undo decision ${decision.id}`);
        show(this.button, allowed && ["kept", "accepted", "pending"].includes(verdict));
        super.update(item);
    }

    /** @param {DecisionItem} item */
    describe({ decision }) {
        const speeds = decision.guests.map(describeEffect);
        /** @type {(change: Decision["changes"][number]) => number} The guest that the decision is for comes first, and its limit before its shares. */
        const rank = ([uuid, , knob]) => (uuid === decision.guest ? 0 : 2) + (isCpuLimit(knob) ? 0 : 1);
        const changes = [...decision.changes].sort((a, b) => rank(a) - rank(b)).map(([, guest, knob, from, to]) =>
            `${guest} ${knob}: ${knobValue(knob, from)} → ${knobValue(knob, to)}`);
        return [
            ["Decision", `${decision.id}, for ${decision.guest_name}`],
            ...(decision.outcome ? [["Outcome", decision.outcome]] : []),
            ["Speed of guests", ...shortened(speeds)],
            [decision.verdict === "advised" ? "Would change" : "Changed", ...shortened(changes)],
        ];
    }
}
