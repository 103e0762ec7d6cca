//! Thin wrappers around nng's sockets, messages and asynchronous operations.

use super::{RECONNECT_MS, SEND_BUFFER};
use crate::relay::Sink;
use nng_sys as nng;
use std::ffi::{CStr, CString, c_int, c_void};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, Ordering};
use trimtab_cluster::link::Origin;
use trimtab_cluster::wire::MAX_FRAME;

pub(super) fn check(code: nng::nng_err) -> Result<(), String> {
    if code == nng::nng_err::NNG_OK {
        return Ok(());
    }
    // SAFETY: nng returns a static string for every error code.
    Err(unsafe { CStr::from_ptr(nng::nng_strerror(code)) }.to_string_lossy().into_owned())
}

pub(super) fn check_int(code: c_int) -> Result<(), String> {
    check(nng::nng_err(code.cast_unsigned()))
}

/// A socket of nng; dropping it closes it.
pub(super) struct Socket(pub(super) nng::nng_socket);

impl Drop for Socket {
    fn drop(&mut self) {
        // SAFETY: nng validates the handle.
        unsafe { nng::nng_socket_close(self.0) };
    }
}

impl Socket {
    pub(super) fn open(
        protocol: unsafe extern "C" fn(*mut nng::nng_socket) -> c_int,
    ) -> Result<Self, String> {
        let mut socket = nng::nng_socket::default();
        // SAFETY: `socket` is a valid out-pointer.
        check_int(unsafe { protocol(&mut socket) })?;
        let socket = Self(socket);
        // SAFETY: the name of the option is NUL-terminated.
        check_int(unsafe {
            nng::nng_socket_set_size(socket.0, nng::NNG_OPT_RECVMAXSZ.as_ptr().cast(), MAX_FRAME)
        })?;
        Ok(socket)
    }

    /// Connects in the background, retrying indefinitely.
    pub(super) fn dial(
        protocol: unsafe extern "C" fn(*mut nng::nng_socket) -> c_int,
        to: SocketAddr,
    ) -> Result<Self, String> {
        let socket = Self::open(protocol)?;
        let mut dialer = nng::nng_dialer::default();
        let url = url(to);
        // SAFETY: the option names and the URL are NUL-terminated, and only read during the calls.
        unsafe {
            // Fails harmlessly on REQ sockets, which have no send buffer.
            nng::nng_socket_set_int(socket.0, nng::NNG_OPT_SENDBUF.as_ptr().cast(), SEND_BUFFER);
            check_int(nng::nng_dialer_create(&mut dialer, socket.0, url.as_ptr()))?;
            check_int(nng::nng_dialer_set_ms(
                dialer,
                nng::NNG_OPT_RECONNMINT.as_ptr().cast(),
                RECONNECT_MS.0,
            ))?;
            check_int(nng::nng_dialer_set_ms(
                dialer,
                nng::NNG_OPT_RECONNMAXT.as_ptr().cast(),
                RECONNECT_MS.1,
            ))?;
            check_int(nng::nng_dialer_start(dialer, nng::NNG_FLAG_NONBLOCK as c_int))?;
        }
        Ok(socket)
    }

    pub(super) fn listen(&self, address: SocketAddr) -> Result<(), String> {
        let mut listener = nng::nng_listener::default();
        // SAFETY: the URL is NUL-terminated, and only read during the call.
        let made =
            check_int(unsafe { nng::nng_listener_create(&mut listener, self.0, url(address).as_ptr()) });
        // SAFETY: nng validates the handle.
        let started = made.and_then(|()| check_int(unsafe { nng::nng_listener_start(listener, 0) }));
        started.map_err(|why| format!("cannot listen on {address}: {why}"))
    }

    /// Rejects connections from blocked addresses.
    pub(super) fn guard(&self, gate: &'static Sink) -> Result<(), String> {
        unsafe extern "C" fn connected(pipe: nng::nng_pipe, _: nng::nng_pipe_ev, gate: *mut c_void) {
            // SAFETY: `guard` has passed a sink that lives for ever.
            let gate = unsafe { &*gate.cast::<Sink>() };
            if !gate.accepts(origin(pipe).address) {
                // SAFETY: nng validates the handle.
                unsafe { nng::nng_pipe_close(pipe) };
            }
        }
        let context: *const Sink = gate;
        // SAFETY: the callback expects a `&'static Sink` as its context.
        check(unsafe {
            nng::nng_pipe_notify(self.0, nng::NNG_PIPE_EV_ADD_PRE, Some(connected), context.cast_mut().cast())
        })
    }
}

pub(super) fn url(address: SocketAddr) -> CString {
    CString::new(format!("tcp://{address}")).unwrap_or_default()
}

/// The remote end of a connection.
pub(super) fn origin(pipe: nng::nng_pipe) -> Origin {
    let mut address = nng::nng_sockaddr::default();
    // SAFETY: nng fills in the union, and the family selects the valid field. For a closed connection it stays zeroed.
    let address = unsafe {
        nng::nng_pipe_peer_addr(pipe, &mut address);
        let is = |family: nng::nng_sockaddr_family| u32::from(address.s_family) == family as u32;
        if is(nng::nng_sockaddr_family::NNG_AF_INET6) {
            IpAddr::from(address.s_in6.sa_addr).to_canonical()
        } else if is(nng::nng_sockaddr_family::NNG_AF_INET) {
            Ipv4Addr::from(u32::from_be(address.s_in.sa_addr)).into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        }
    };
    // SAFETY: nng validates the handle.
    Origin { connection: unsafe { nng::nng_pipe_id(pipe) }.cast_unsigned(), address }
}

pub(super) fn message(bytes: &[u8]) -> *mut nng::nng_msg {
    let mut message = null_mut();
    // SAFETY: nng makes a message of this length, which is then filled.
    unsafe {
        assert_eq!(nng::nng_msg_alloc(&mut message, bytes.len()), 0, "out of memory");
        std::ptr::copy_nonoverlapping(bytes.as_ptr(), nng::nng_msg_body(message).cast(), bytes.len());
    }
    message
}

/// A reusable `nng_aio` handle, which runs one operation at a time.
pub(super) struct Operation(AtomicPtr<nng::nng_aio>);

impl Operation {
    pub(super) const fn none() -> Self {
        Self(AtomicPtr::new(null_mut()))
    }

    /// # Safety
    /// `context` must be what `done` expects, and stay valid while the operation is in use.
    pub(super) unsafe fn make(
        &self,
        done: unsafe extern "C" fn(*mut c_void),
        context: *mut c_void,
    ) -> Result<(), String> {
        let mut aio = null_mut();
        // SAFETY: as the caller has promised.
        check(unsafe { nng::nng_aio_alloc(&mut aio, Some(done), context) })?;
        self.0.store(aio, Ordering::Release);
        Ok(())
    }

    pub(super) fn get(&self) -> *mut nng::nng_aio {
        self.0.load(Ordering::Acquire)
    }

    pub(super) fn result(&self) -> nng::nng_err {
        // SAFETY: the operation was made before its callback is called.
        unsafe { nng::nng_aio_result(self.get()) }
    }

    /// Takes ownership of the received message.
    pub(super) fn received(&self) -> (Origin, Vec<u8>) {
        // SAFETY: only called after a message was received, which belongs to the caller then.
        unsafe {
            let message = nng::nng_aio_get_msg(self.get());
            nng::nng_aio_set_msg(self.get(), null_mut());
            let body = std::slice::from_raw_parts(
                nng::nng_msg_body(message).cast::<u8>(),
                nng::nng_msg_len(message),
            );
            let received = (origin(nng::nng_msg_get_pipe(message)), body.to_vec());
            nng::nng_msg_free(message);
            received
        }
    }

    /// Frees a message that could not be sent.
    pub(super) fn free_unsent(&self) {
        // SAFETY: the caller still owns the message after a failed send.
        unsafe {
            nng::nng_msg_free(nng::nng_aio_get_msg(self.get()));
            nng::nng_aio_set_msg(self.get(), null_mut());
        }
    }
}
