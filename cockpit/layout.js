// The card that draws sockets, caches and cores with the guests on them, as they are and as planned.

import { fill, h, show } from "./dom.js";

/** The number of colours in trimtab.css. Guests are also numbered, so that colour is never the only sign. */
const COLOURS = 6;

/**
 * Splits cores into runs that have the same key.
 * @param {Core[]} cores
 * @param {(core: Core) => string} key
 */
function groups(cores, key) {
    /** @type {Map<string, Core[]>} */
    const all = new Map();
    for (const core of cores)
        all.set(key(core), [...all.get(key(core)) ?? [], core]);
    return [...all];
}

/** @type {(text: string, kind: string, title: string) => HTMLElement} */
const square = (text, kind, title) => h("span", { class: `core ${kind}`, title }, text);

/** @type {(at: number, title: string) => HTMLElement} */
const guestSquare = (at, title) => square(String(at + 1), `guest-${at % COLOURS}`, title);

/**
 * @param {Core[]} cores
 * @param {string[]} names of all guests in the card
 * @param {"now" | "planned"} when
 */
function picture(cores, names, when) {
    /** @param {Core} core */
    const draw = core => {
        const guests = core[when];
        const title = `CPUs ${core.cpus.join(",")}${guests.length ? ": " : ""}${guests.join(", ")}`;
        if (guests.length > 1)
            return square("*", "shared", title);
        return guests.length ? guestSquare(names.indexOf(guests[0]), title) : square(when === "planned" && core.sidecore ? "+" : "", "", title);
    };
    const nodes = groups(cores, core => `Socket ${core.socket}, node ${core.node}`).map(([name, own]) =>
        h("div", { class: "node" }, h("p", {}, name),
          ...groups(own, core => String(core.cache)).map(([, cache]) => h("div", { class: "cache" }, ...cache.map(draw)))));
    return h("div", {}, h("strong", {}, when === "now" ? "Now" : "Planned"), ...nodes);
}

/** @param {Layout} layout */
function content({ decision, why_none, cores }) {
    const names = [...new Set(cores.flatMap(core => [...core.now, ...core.planned]))].sort();
    const state = decision === undefined ? "The layout is not in force. It needs the mode Enforce and policy.placement.layout." : "The layout is in force.";
    return [
        h("h2", {}, "Cores"),
        h("p", {}, why_none ? `No layout is planned: ${why_none}.` : state, " Each square is a core, and each frame a last-level cache."),
        h("div", { class: "layouts" }, picture(cores, names, "now"), ...why_none ? [] : [picture(cores, names, "planned")]),
        h("p", { class: "legend" }, ...names.map((name, at) => h("span", {}, guestSquare(at, ""), name)),
          h("span", {}, square("*", "shared", ""), "several guests"), h("span", {}, square("+", "", ""), "emulator and I/O threads")),
    ];
}

export class LayoutCard {
    constructor() {
        this.element = h("section", { class: "card" });
    }

    /** @param {Layout} layout It is shown only if the host has several caches or nodes, or a plan for its SMT siblings. */
    update(layout) {
        const [first] = layout.cores;
        const matters = layout.cores.some(core => core.cache !== first.cache || core.node !== first.node || core.planned.length > 0);
        show(this.element, matters);
        if (matters)
            fill(this.element, layout, content);
    }
}
