//! The system calls that set up the emulated host and its KVM guest.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

// These are from <linux/kvm.h> and <linux/capability.h>.
const KVM_CREATE_VM: libc::Ioctl = 0xae01;
const KVM_CREATE_VCPU: libc::Ioctl = 0xae41;
const KVM_RUN: libc::Ioctl = 0xae80;
const KVM_SET_USER_MEMORY_REGION: libc::Ioctl = 0x4020_ae46;
const KVM_ARM_VCPU_INIT: libc::Ioctl = 0x4020_aeae;
const KVM_ARM_PREFERRED_TARGET: libc::Ioctl = 0x8020_aeaf;
const CAPABILITY_VERSION_3: u32 = 0x2008_0522;
const CAP_SYS_BOOT: u32 = 22;
const CAP_SYS_ADMIN: u32 = 21;

/// The guest counts down, leaves guest mode by writing outside its memory, and begins again.
const PROGRAM: [u32; 6] = [
    0xd2a0_1000, // 0: mov x0, 1 << 23
    0xf100_0400, // 1: subs x0, x0, 1
    0x54ff_ffe1, //    b.ne 1b
    0xd2a0_0201, //    mov x1, 1 << 20
    0xb900_0020, //    str w0, [x1]
    0x17ff_fffb, //    b 0b
];
/// The instructions of one countdown.
pub(crate) const TURN: u32 = 2 << 23;

/// The guest's only page.
#[repr(C, align(4096))]
struct Memory([u32; PROGRAM.len()]);

/// A KVM guest with one vCPU.
pub(crate) struct Guest(OwnedFd);

impl Guest {
    pub(crate) fn create() -> io::Result<Self> {
        let kvm = File::options().read(true).write(true).open("/dev/kvm")?;
        let memory = Box::into_raw(Box::new(Memory(PROGRAM)));
        // The fields are the slot with its flags, the address in the guest, the size and the address here.
        let region = [0, 0, size_of::<Memory>(), memory.expose_provenance()];
        let mut target = [0u32; 8];
        // SAFETY: both structures have the 32 bytes that their requests name, the memory is never freed, and both descriptors are new.
        unsafe {
            let vm = OwnedFd::from_raw_fd(checked(libc::ioctl(kvm.as_raw_fd(), KVM_CREATE_VM, 0usize))?);
            checked(libc::ioctl(vm.as_raw_fd(), KVM_SET_USER_MEMORY_REGION, region.as_ptr()))?;
            checked(libc::ioctl(vm.as_raw_fd(), KVM_ARM_PREFERRED_TARGET, target.as_mut_ptr()))?;
            let vcpu = OwnedFd::from_raw_fd(checked(libc::ioctl(vm.as_raw_fd(), KVM_CREATE_VCPU, 0usize))?);
            checked(libc::ioctl(vcpu.as_raw_fd(), KVM_ARM_VCPU_INIT, target.as_ptr()))?;
            Ok(Self(vcpu))
        }
    }

    /// Runs [`TURN`] instructions in the guest, and then half as many outside it, all on this thread.
    pub(crate) fn take_turn(&self) -> io::Result<()> {
        // SAFETY: the request takes no pointer, and the guest reaches only its own page.
        checked(unsafe { libc::ioctl(self.0.as_raw_fd(), KVM_RUN, 0usize) })?;
        #[cfg(target_arch = "aarch64")]
        // SAFETY: the loop changes only its own register and the flags.
        unsafe {
            std::arch::asm!("2: subs {0}, {0}, 1", "b.ne 2b", inout(reg) u64::from(TURN / 4) => _);
        }
        Ok(())
    }
}

/// Mounts /proc and /dev. /sys stays a plain directory, in which the checks play KVM's parameters.
pub(crate) fn mount() -> io::Result<()> {
    for (at, kind) in [(c"/proc", c"proc"), (c"/dev", c"devtmpfs")] {
        fs::create_dir_all(&*at.to_string_lossy())?;
        // SAFETY: the strings end with a zero, and the options may be null.
        checked(unsafe { libc::mount(kind.as_ptr(), at.as_ptr(), kind.as_ptr(), 0, std::ptr::null()) })?;
    }
    Ok(())
}

/// Keeps only the helper's capability for perf events, and the one to power off.
pub(crate) fn drop_capabilities() -> io::Result<()> {
    let mut header = [CAPABILITY_VERSION_3, 0];
    let sets = [(1u32 << CAP_SYS_BOOT) | (1 << CAP_SYS_ADMIN), 0].map(|word| [word, word, 0]);
    // SAFETY: this version takes a header of two words, and twice the effective, permitted and inheritable word.
    checked(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) }).map(drop)
}

pub(crate) fn power_off() -> io::Result<()> {
    // SAFETY: neither call takes a pointer.
    unsafe {
        checked(libc::tcdrain(libc::STDOUT_FILENO))?;
        checked(libc::reboot(libc::RB_POWER_OFF)).map(drop)
    }
}

fn checked<T: Copy + Into<i64>>(result: T) -> io::Result<T> {
    if result.into() < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
