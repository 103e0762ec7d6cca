// Lays out the page, redraws it every second, and handles its buttons.

import { Chart } from "./chart.js";
import { ClusterCard } from "./cluster.js";
import { Daemon, HOUR, STEP } from "./daemon.js";
import { Rows, fill, h, setText, show } from "./dom.js";
import { LayoutCard } from "./layout.js";
import { DecisionRow, GuestRow } from "./rows.js";
import { MODES, VERDICTS, count, heldBack, isSpeedUnknown, localTime, percent } from "./text.js";
import "./theme.js";

/** @import { Mark } from "./chart.js" */

/** Number of guests from which the filter box is shown. */
const FILTER_FROM = 10;
const NO_RIGHTS = "Turn on administrative access at the top of this window, or have yourself added to the group trimtab.";

const daemon = new Daemon(() => draw());

/** Shows the result of the last action. */
const alertBox = h("div", { role: "status" });

/**
 * @param {"success" | "danger"} tone
 * @param {string} title
 * @param {string[]} lines
 */
function showAlert(tone, title, ...lines) {
    const close = h("button", { class: "plain", "aria-label": "Close", click: () => alertBox.replaceChildren() }, "×");
    alertBox.replaceChildren(h("div", { class: `alert ${tone}` }, h("strong", {}, title), ...lines.map(line => h("p", {}, line)), close));
}

/**
 * Calls the daemon and shows the result.
 * @param {string} title shown on success
 * @param {Parameters<Daemon["call"]>} call
 */
async function change(title, ...call) {
    try {
        const [lines] = await daemon.call(...call);
        showAlert("success", title, ...(lines ?? []));
    } catch (error) {
        showRefusal(error);
    }
}

/** @param {string} admission "open", "cordoned" or "evacuating" */
async function admit(admission) {
    try {
        const [text] = await daemon.admit(admission);
        showAlert("success", text);
    } catch (error) {
        showRefusal(error);
    }
}

/** @param {unknown} error from a D-Bus call */
function showRefusal(error) {
    const { name, message } = /** @type {Error} */ (error);
    const rights = name === "org.trimtab1.Error.NotAuthorized";
    showAlert("danger", rights ? "You may not do that" : "That was not done", message, ...(rights ? [NO_RIGHTS] : []));
}

/**
 * @param {number} id of the decision
 * @param {HTMLButtonElement} button disabled during the call
 */
async function undo(id, button) {
    button.disabled = true;
    await change(`Decision ${id} is undone`, "Revert", "t", id);
    button.disabled = false;
}

const dialog = h("dialog", { "aria-labelledby": "will" });

/**
 * Opens a confirmation dialog, and calls `go` if the user agrees.
 * @param {string} title
 * @param {string[]} lines
 * @param {string} label of the confirming button
 * @param {() => void} go
 */
function confirm(title, lines, label, go) {
    const agree = () => {
        dialog.close();
        go();
    };
    dialog.replaceChildren(h("h2", { id: "will" }, title), ...lines.map(line => h("p", {}, line)),
        h("div", { class: "buttons" }, h("button", { class: "primary", click: agree }, label),
            h("button", { class: "link", click: () => dialog.close() }, "Cancel")));
    dialog.showModal();
}

/**
 * Changes the admission state; an evacuation needs confirmation.
 * @param {string} admission
 */
function proposeAdmission(admission) {
    if (admission !== "evacuating")
        return admit(admission);
    const what = `${count(daemon.guests.size, "guest")} will move to other hosts, one after the other, while they run. ` +
        "This host takes none until you let it.";
    return confirm("Give all guests away?", [what], "Give them away", () => admit(admission));
}

// The mode switch.

const modes = Object.entries(MODES).map(([mode, { label }]) => h("button", { click: () => proposeMode(mode) }, label));
const does = h("p", { id: "does" });

/**
 * Changes the mode after confirmation.
 * @param {string} mode
 */
function proposeMode(mode) {
    const current = daemon.manager.Mode;
    if (mode === current)
        return;
    const { label, will } = MODES[mode];
    const turned = [...daemon.guests.values()].reduce((sum, guest) => sum + guest.Originals.length, 0);
    const back = current === "enforce" && turned ? [`${count(turned, "setting")} that it has changed will go back to what they were.`] : [];
    const lines = [will, ...back, "A mode above that in /etc/trimtab holds until trimtabd restarts, and a lower one until you change it."];
    confirm(`Change the mode to ${label}?`, lines, `Change to ${label}`, () => change(`The mode is ${label} now`, "SetMode", "s", mode));
}

// The parts of the page, from top to bottom.

const warnings = h("div");
const objective = h("span", { class: "figure" });
const host = h("p");
const hostChart = new Chart();
/** @type {(name: string, ...texts: string[]) => HTMLElement} Axis or column labels, hidden from screen readers. */
const labels = (name, ...texts) => h("span", { class: name, "aria-hidden": "true" }, ...texts.map(text => h("span", {}, text)));
const filter = h("input", { type: "search", placeholder: "Filter by name or reason", "aria-label": "Filter guests", input: () => draw() });
const columns = labels("columns", "", "Name", "Speed", "Gain by Trimtab", "Last hour", "What holds it back");
const noGuests = h("p", { class: "empty" });
const guests = new Rows(h("ul", { class: "guests" }), () => new GuestRow(daemon));
const noDecisions = h("p", { class: "empty" });
const decisions = new Rows(h("ul", { class: "decisions" }), () => new DecisionRow(undo));
const cluster = new ClusterCard(proposeAdmission);
const layout = new LayoutCard();
const noNotes = h("p", { class: "empty" }, "Nothing to remark.");
const notes = h("ul", { class: "notes" });

const content = h("div", {},
    warnings,
    h("section", { class: "card" },
        h("h2", {}, "Host"),
        h("div", { class: "host" }, objective, host),
        h("div", { class: "axes" }, labels("shares", "100 %", "50 %", "0 %"), hostChart.element,
            labels("hours", "60 min ago", "45", "30", "15", "now"))),
    h("section", { class: "card" },
        h("div", { class: "heading" }, h("h2", {}, "Guests"), filter),
        columns,
        noGuests, guests.parent),
    layout.element,
    cluster.element,
    h("div", { class: "two" },
        h("section", { class: "card" }, h("h2", {}, "Decisions"), noDecisions, decisions.parent),
        h("section", { class: "card" }, h("h2", {}, "Notes"), noNotes, notes)));
const switcher = h("div", { class: "mode" }, h("div", { class: "toggle", role: "group", "aria-label": "Mode", "aria-describedby": "does" }, ...modes), does);
const placeholder = h("div", { class: "placeholder" });
document.body.prepend(h("main", {}, h("header", {}, h("h1", {}, "Trimtab"), switcher), alertBox, placeholder, content, dialog));

/** Draws what replaces the content while the page loads or the daemon is not running. */
function drawPlaceholder() {
    const toService = () => cockpit.jump("/system/services#/trimtabd.service");
    const parts = {
        loading: [h("span", { class: "spinner" }), h("p", { role: "status" }, "Asking trimtabd…")],
        away: [h("h2", {}, "trimtabd does not run"),
            h("p", {}, "The guests run on without it. Start its service to see them here; this page finds it by itself."),
            h("button", { class: "primary", click: toService }, "Show the service")],
        ready: [],
    };
    fill(placeholder, daemon.state, state => parts[state]);
}

/** @param {Manager} manager */
function drawWarnings({ Libvirt, Store, Paused, Health, Signs = [] }) {
    const found = [
        ...Signs.filter(sign => !sign.silenced).map(({ text, strong, since }) =>
            [text, `A ${strong ? "strong" : "weak"} sign of failure since ${localTime(since)}; ${Health}.`]),
        !/^(connected$|not used)/.test(Libvirt) && ["libvirt cannot be reached", `${Libvirt}. Start libvirtd and libvirt-dbus; trimtabd finds them by itself.`],
        Store !== "ok" && ["The journal has lost something", `${Store}. What is shown of the past may have gaps.`],
        Paused && ["Decisions are paused", "trimtabctl resume, as root, lets Trimtab decide again."],
        !daemon.allowed && ["You may look, but not change anything", NO_RIGHTS],
    ].filter(warning => warning !== false);
    fill(warnings, found, all => all.map(([title, line]) => h("div", { class: "alert warning" }, h("strong", {}, title), h("p", {}, line))));
}

/**
 * Returns the guests' weighted mean speed over time.
 * @param {Guest[]} all
 * @returns {Point[]}
 */
function meanSpeed(all) {
    /** @type {Map<number, [weightedSpeed: number, weight: number]>} */
    const sums = new Map();
    for (const guest of all) {
        for (const [time, speed] of daemon.speeds.get(guest.Uuid)?.points ?? []) {
            const stretch = Math.floor(time / STEP);
            const sum = sums.get(stretch) ?? [0, 0];
            sums.set(stretch, [sum[0] + guest.Weight * speed, sum[1] + guest.Weight]);
        }
    }
    return [...sums].sort(([a], [b]) => a - b).map(([stretch, [speed, weight]]) => [(stretch + 0.5) * STEP, speed / weight]);
}

/**
 * Returns the decisions and moves of the last hour, as marks for the charts.
 * @param {Guest[]} all
 * @param {Decision[]} decisions
 * @param {number} now
 * @returns {Mark[]}
 */
function recentEvents(all, decisions, now) {
    const uuids = new Map(all.map(guest => [guest.Name, guest.Uuid]));
    const decided = decisions.map(({ time, verdict, why, guest, changes }) =>
        ({ time, kind: verdict, text: `${VERDICTS[verdict] ?? verdict}: ${why}`, guests: [guest, ...changes.map(([changed]) => changed)] }));
    const moved = daemon.moves.filter(move => move.seconds === undefined || move.state === "moved").map(({ began, guest, from, to, why }) =>
        ({ time: began, kind: "moved", text: `${guest} from ${from} to ${to}${why ? `: ${why}` : ""}`, guests: [uuids.get(guest)] }));
    return [...decided, ...moved].filter(({ time }) => time > now - HOUR);
}

/** @type {(all: Guest[], events: Mark[], now: number) => void} */
function drawHost(all, events, now) {
    const { HostBusy, HostPressure, Cpus } = daemon.manager;
    // The daemon's objective would include what it only assumes of guests that may be spinning.
    const known = all.filter(guest => guest.Speed !== undefined);
    const weights = known.reduce((sum, guest) => sum + guest.Weight, 0);
    const mean = weights ? known.reduce((sum, guest) => sum + guest.Weight * (guest.Speed ?? 0), 0) / weights : undefined;
    const unknown = count(all.filter(isSpeedUnknown).length, "guest");
    const [none, without] = all.some(isSpeedUnknown)
        ? [`The speed of ${unknown} that may be spinning is not known`, `, without ${unknown} that may be spinning`]
        : ["No guest is busy", ""];
    setText(objective, percent(mean));
    setText(host, `${mean === undefined ? none : `of the speed that guests would have alone, on average by weight${without}`}. ` +
        `CPUs ${Cpus} are ${percent(HostBusy)} busy` +
        (HostPressure === undefined ? "." : `; ${percent(HostPressure)} of the time something waited for one.`));
    const points = meanSpeed(all);
    if (mean !== undefined)
        points.push([now, mean]);
    hostChart.update({ name: "all guests", points, events, now });
}

/** @type {(all: Guest[], events: Mark[], now: number) => void} */
function drawGuests(all, events, now) {
    const wanted = filter.value.toLowerCase();
    const shown = all.filter(guest => `${guest.Name} ${heldBack(guest)}`.toLowerCase().includes(wanted));
    /** @type {Map<string | undefined, Mark[]>} */
    const concerned = new Map(all.map(guest => [guest.Uuid, []]));
    for (const event of events) {
        for (const guest of new Set(event.guests))
            concerned.get(guest)?.push(event);
    }
    guests.update(shown.map(guest => [guest.Uuid, {
        guest, now, points: daemon.speeds.get(guest.Uuid)?.all() ?? [], events: concerned.get(guest.Uuid) ?? [],
    }]));
    show(filter, all.length >= FILTER_FROM || wanted !== "");
    show(columns, shown.length > 0);
    show(noGuests, !shown.length);
    setText(noGuests, all.length ? "No guest is like that." : "No guest runs on this host. One that is started shows up here by itself.");
}

function draw() {
    const { manager, allowed } = daemon;
    drawPlaceholder();
    show(content, daemon.state === "ready");
    show(switcher, daemon.state === "ready");
    if (daemon.state !== "ready")
        return;
    const now = Date.now();
    Object.keys(MODES).forEach((mode, at) => {
        modes[at].setAttribute("aria-pressed", String(mode === manager.Mode));
        modes[at].disabled = !allowed && mode !== manager.Mode;
    });
    setText(does, MODES[manager.Mode]?.does ?? "");
    drawWarnings(manager);
    const all = [...daemon.guests.values()].sort((a, b) => a.Name.localeCompare(b.Name, undefined, { numeric: true }));
    const past = [...daemon.decisions.values()].sort((a, b) => b.id - a.id);
    const events = recentEvents(all, past, now);
    drawHost(all, events, now);
    drawGuests(all, events, now);
    layout.update(daemon.layout);
    const peers = [...daemon.peers.values()];
    cluster.update({ host: daemon.host, cluster: daemon.cluster, peers, off: manager.HostsOff ?? [], guests: all, moves: daemon.moves, allowed });
    decisions.update(past.map(decision => [decision.id, { decision, allowed }]));
    show(noDecisions, !past.length);
    setText(noDecisions, manager.Mode === "observe" ? "None: in the mode Observe nothing is decided." : "None yet: nothing seemed worth a change.");
    const lines = daemon.notes.map(note => `${localTime(note.time)} ${note.text}`);
    fill(notes, lines, all => all.map(line => h("li", {}, line)));
    show(noNotes, !lines.length);
}

/** Reloads the page when the user gains or drops administrative access, as Cockpit's own pages do. */
function reloadOnAccessChange() {
    const access = cockpit.dbus(null, { bus: "internal" }).proxy("cockpit.Superuser", "/superuser");
    /** @type {boolean | undefined} */
    let had;
    access.addEventListener("changed", () => {
        const has = access.Current !== "none";
        if (access.Current === "init")
            return;
        if (had !== undefined && had !== has)
            location.reload();
        had = has;
    });
}

reloadOnAccessChange();
draw();
setInterval(() => {
    if (document.hidden)
        return;
    daemon.tick(Date.now());
    draw();
}, 1000);
