//! The affinities of vCPUs, emulator and IOThreads. Reading them involves qemu's monitor only for IOThreads.
//!
//! The kernel's view takes precedence, because taskset, numad and a slice's cpuset bypass libvirt.

mod pins;

use super::super::definition::child;
use super::super::proxies::AFFECT_LIVE;
use super::{Answer, KnobIo, Target, refused};
use crate::libvirt::{online_cpus, qemu_pid};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use trimtab_base::topology::CpuSet;
use trimtab_tuner::control::Family;
use trimtab_tuner::control::placement::{EMULATOR, FAMILY, iothread, role, vcpu};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::ThreadRole;

/// Reads and writes the placement family's knobs.
pub(super) struct PlacementIo;

impl KnobIo for PlacementIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            let domain = &target.domain;
            let online = online_cpus(Path::new("/sys"));
            let (defined, has_iothreads) = {
                let xml = target.xml().await?;
                let root = xml.root_element();
                (
                    online.as_ref().and_then(|online| pins::defined(root, online)),
                    child(root, "iothreads").is_some(),
                )
            };
            let mut knobs = defined.unwrap_or_default();
            if knobs.is_empty() {
                let vcpus = domain.get_vcpu_pin_info(AFFECT_LIVE).await?;
                knobs.extend((0..).zip(&vcpus).map(|(n, map)| (vcpu(n), cpus(map))));
                knobs.push((EMULATOR, cpus(&domain.get_emulator_pin_info(AFFECT_LIVE).await?)));
            }
            if has_iothreads {
                let threads = domain.get_iothread_info(AFFECT_LIVE).await?;
                knobs.extend(threads.iter().map(|(id, map)| (iothread(*id), cpus(map))));
            }
            let pid = qemu_pid(&target.pid_dir, &target.name);
            let real = pid.map(|pid| affinities(Path::new("/proc"), pid)).unwrap_or_default();
            Ok(corrected(knobs, &real, online.as_ref()))
        })
    }

    fn write<'a>(&'a self, target: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let map = map(value.cpus().ok_or_else(|| refused(format!("{knob} takes CPUs, not {value}")))?);
            match role(knob) {
                Some(ThreadRole::Vcpu(n)) => target.domain.pin_vcpu(n, &map, AFFECT_LIVE).await,
                Some(ThreadRole::Emulator) => pin_emulator(target, &map).await,
                Some(ThreadRole::Iothread(id)) => target.domain.pin_iothread(id, &map, AFFECT_LIVE).await,
                Some(ThreadRole::Vhost) | None => Err(refused(format!("{knob} is not an affinity"))),
            }
        })
    }
}

/// Also moves the threads that began under the previous pin, which libvirt leaves there.
async fn pin_emulator(target: &Target, map: &[bool]) -> zbus::Result<()> {
    let pid = qemu_pid(&target.pid_dir, &target.name);
    let before = pid.and_then(|pid| allowed(&Path::new("/proc").join(pid.to_string())));
    target.domain.pin_emulator(map, AFFECT_LIVE).await?;
    let Some(before) = before else { return Ok(()) };
    if let Some(Err(error)) = target.ask_helper(move |helper, pid| helper.follow_emulator(pid, &before)).await
    {
        tracing::warn!(%error, guest = target.name, "some of qemu's threads may keep their previous pin");
    }
    Ok(())
}

/// Corrects libvirt's affinities with the kernel's.
///
/// libvirt lists vCPUs 0 to n-1 for n online vCPUs. If one in the middle was unplugged, the list misses the last one
/// and includes one that cannot be pinned.
fn corrected(
    reported: Vec<(Knob, KnobValue)>,
    real: &BTreeMap<ThreadRole, CpuSet>,
    online: Option<&CpuSet>,
) -> Vec<(Knob, KnobValue)> {
    let is_vcpu = |role: &ThreadRole| matches!(role, ThreadRole::Vcpu(_));
    let sees_vcpus = real.keys().any(is_vcpu);
    let mut knobs = BTreeMap::new();
    for (knob, value) in reported {
        let role = role(knob);
        let value = match (role.and_then(|role| real.get(&role)), value.cpus()) {
            // libvirt also lists CPUs that are offline.
            (Some(real), Some(reported)) if online.is_some_and(|online| reported.and(online) != *real) => {
                KnobValue::Cpus(real.clone())
            }
            (None, _) if sees_vcpus && role.as_ref().is_some_and(is_vcpu) => continue,
            _ => value,
        };
        knobs.insert(knob, value);
    }
    for (role, cpus) in real {
        if let ThreadRole::Vcpu(n) = role {
            knobs.entry(vcpu(*n)).or_insert_with(|| KnobValue::Cpus(cpus.clone()));
        }
    }
    knobs.into_iter().collect()
}

/// The kernel's affinity for each thread role; qemu's main thread represents the emulator. If qemu does not name its
/// threads, they are identified by their libvirt cgroup.
pub(super) fn affinities(proc_root: &Path, pid: i32) -> BTreeMap<ThreadRole, CpuSet> {
    let process = proc_root.join(pid.to_string());
    let tasks = std::fs::read_dir(process.join("task"));
    let nameless = std::fs::read_to_string(process.join("task").join(pid.to_string()).join("comm")).ok();
    let of = |task: PathBuf| {
        let name = std::fs::read_to_string(task.join("comm")).ok()?;
        let role = match numbered(name.trim(), "CPU ", "IO iothread") {
            Some(role) => role,
            None if task.ends_with(pid.to_string()) => ThreadRole::Emulator,
            None if Some(&name) == nameless.as_ref() => {
                let groups = std::fs::read_to_string(task.join("cgroup")).ok()?;
                let mut leaves = groups.lines().filter_map(|line| line.rsplit('/').next());
                leaves.find_map(|leaf| numbered(leaf, "vcpu", "iothread"))?
            }
            None => return None,
        };
        Some((role, allowed(&task)?))
    };
    tasks.into_iter().flatten().flatten().filter_map(|task| of(task.path())).collect()
}

/// The affinity of the thread that has this directory in /proc.
pub(super) fn allowed(task: &Path) -> Option<CpuSet> {
    let status = std::fs::read_to_string(task.join("status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.trim().parse().ok()
}

/// Parses a thread or cgroup name, given the prefixes that mark a vCPU and an IOThread.
fn numbered(name: &str, vcpu: &str, iothread: &str) -> Option<ThreadRole> {
    let number = |start: &str| name.strip_prefix(start)?.split('/').next()?.parse().ok();
    number(vcpu).map(ThreadRole::Vcpu).or_else(|| number(iothread).map(ThreadRole::Iothread))
}

fn cpus(map: &[bool]) -> KnobValue {
    KnobValue::Cpus((0..).zip(map).filter(|(_, on)| **on).map(|(cpu, _)| cpu).collect())
}

/// The set as a libvirt CPU map. It ends at the highest CPU, since libvirt treats the rest as unset.
fn map(cpus: &CpuSet) -> Vec<bool> {
    let len = cpus.iter().last().map_or(0, |last| last + 1);
    (0..len).map(|cpu| cpus.contains(cpu)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Affinities of the threads of process 7: names and cgroups of four, of which the first may use all CPUs and the second CPU 1.
    fn reported(threads: [(&str, &str); 4]) -> BTreeMap<ThreadRole, CpuSet> {
        let dir = tempfile::tempdir().unwrap();
        for ((tid, cpus), (name, group)) in [(7, "0-1"), (8, "1"), (9, "0"), (10, "0")].iter().zip(threads) {
            let task = dir.path().join(format!("7/task/{tid}"));
            std::fs::create_dir_all(&task).unwrap();
            let put = |file: &str, text: String| std::fs::write(task.join(file), text).unwrap();
            put("comm", format!("{name}\n"));
            put("cgroup", format!("4:memory:/a.scope\n3:cpuset:/a.scope/libvirt/{group}\n"));
            put("status", format!("Name:\t{name}\nCpus_allowed_list:\t{cpus}\n"));
        }
        affinities(dir.path(), 7)
    }

    fn set(list: &str) -> CpuSet {
        list.parse().unwrap()
    }

    #[test]
    fn the_kernels_affinities_are_told_by_thread() {
        let want = [
            (ThreadRole::Vcpu(0), set("1")),
            (ThreadRole::Emulator, set("0-1")),
            (ThreadRole::Iothread(1), set("0")),
        ];
        let main = ("qemu-system-x86", "emulator");
        let named = [main, ("CPU 0/KVM", "vcpu0"), ("IO iothread1", "iothread1"), ("worker", "iothread1")];
        assert_eq!(reported(named), want.clone().into());
        // kata-containers 9400, digitalocean/vmtop 19: without `debug-threads=on`.
        let name = main.0;
        let nameless = [main, (name, "vcpu0"), (name, "iothread1"), (name, "emulator")];
        assert_eq!(reported(nameless), want.into());
    }

    /// Of vCPUs 0, 1 and 2 the middle one was unplugged. libvirt-dbus asks for the first two, as many as are online.
    #[test]
    fn only_vcpus_with_a_thread_are_told_and_all_of_them() {
        let listed = || [0, 1].map(|n| (vcpu(n), KnobValue::Cpus(set("0-3")))).into();
        let real = [(ThreadRole::Vcpu(0), set("0-1")), (ThreadRole::Vcpu(2), set("1"))].into();
        let want = [(0, "0-3"), (2, "1")].map(|(n, cpus)| (vcpu(n), KnobValue::Cpus(set(cpus))));
        assert_eq!(corrected(listed(), &real, Some(&set("0-1"))), want);
        assert_eq!(corrected(listed(), &[].into(), None), listed(), "/proc is hidden");
    }

    #[test]
    fn cpu_maps_round_trip() {
        for list in ["0", "1", "0-3,8", "7,127"] {
            let set: CpuSet = list.parse().unwrap();
            assert_eq!(cpus(&map(&set)), KnobValue::Cpus(set));
        }
        assert_eq!(cpus(&[true, false, false]), KnobValue::Cpus(CpuSet::one(0)));
    }
}
