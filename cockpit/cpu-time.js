// Where a guest's CPU time goes, as one stacked bar with a legend.

import { h } from "./dom.js";

/**
 * The bar and its legend; nothing for a guest that has not been measured.
 * @param {Record<string, number | undefined>} counters the guest's metrics
 */
export function cpuTime(counters) {
    const { cpu_cores: all, cpu_guest_cores: guest, cpu_io_threads_cores: io } = counters;
    if (all === undefined || io === undefined)
        return [];
    /** @type {[kind: string, what: string, cpus: number | undefined][]} */
    const parts = [
        // Only KVM tells the guest's own code from the hypervisor's.
        guest === undefined ? ["guest", "in its vCPUs", Math.max(all - io, 0)] : ["guest", "in the guest", guest],
        ["hypervisor", "in the hypervisor", counters.cpu_hypervisor_cores],
        ["io", "in I/O threads", io],
        ["waiting", "waiting", counters.cpu_waiting_cores],
        ["throttled", "throttled", counters.throttled],
        ["polling", "polling while halted", counters.cpu_polling_cores],
    ];
    const [bar, legend] = [h("div", { class: "bar", "aria-hidden": "true" }), h("p")];
    // A guest that wants less than one CPU leaves the rest of the bar empty.
    const whole = Math.max(1, parts.reduce((sum, [, , cpus]) => sum + (cpus ?? 0), 0));
    for (const [kind, what, cpus] of parts) {
        if (cpus === undefined)
            continue;
        const part = bar.appendChild(h("span", { class: `in-${kind}` }));
        part.style.width = `${100 * cpus / whole}%`;
        legend.append(h("span", { class: `in-${kind}` }, `${cpus.toFixed(2)} ${what}`));
    }
    return [h("strong", {}, "CPU time, in CPUs"), bar, legend];
}
