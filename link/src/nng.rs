//! The transport over nng 2: PUSH/PULL for one-way frames, and REQ/REP with one context per request.
//!
//! nng runs callbacks on its own threads, and they pass input to the sink without blocking. Operations are never cancelled, since
//! that can crash nng 2.0 (nanomsg/nng#2208). The listeners' callback state is leaked on purpose.

mod socket;

use crate::gate::SocketFilter;
use crate::pool::Pool;
use crate::relay::{Sink, Transport};
use nng_sys as nng;
use socket::{Operation, Socket, check, check_int, message};
use std::ffi::{c_int, c_void};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use trimtab_cluster::link::{Origin, Report};

/// Initial and maximum reconnect interval.
const RECONNECT_MS: (i32, i32) = (1_000, 30_000);
/// How long to retry while the listening address is in use.
const BIND_TIMEOUT: Duration = Duration::from_secs(1);
/// Frames buffered per connection.
const SEND_BUFFER: c_int = 8;
/// Incoming requests that can be handled at once.
const RESPONDERS: u32 = 4;

/// The nng implementation of [`Transport`].
pub(crate) struct Nng {
    outgoing: Pool<Socket>,
    responders: Vec<&'static Responder>,
    gate: SocketFilter,
    sink: Sink,
}

impl Transport for Nng {
    fn serve(address: SocketAddr, sink: Sink) -> Result<Self, String> {
        init_nng()?;
        let frames = Socket::open(nng::nng_pull0_open)?;
        let questions = Socket::open(nng::nng_rep0_open)?;
        let gate: &'static Sink = Box::leak(Box::new(sink.clone()));
        for socket in [&frames, &questions] {
            socket.guard(gate)?;
        }
        // The previous process may still hold the port.
        let deadline = Instant::now() + BIND_TIMEOUT;
        while let Err(why) = frames.listen(address) {
            if Instant::now() >= deadline {
                return Err(why);
            }
            std::thread::sleep(BIND_TIMEOUT / 10);
        }
        questions.listen(next_port(address))?;
        Inbox::start(frames, sink.clone())?;
        let responders = (0..RESPONDERS)
            .map(|number| Responder::start(&questions, number, sink.clone()))
            .collect::<Result<_, _>>()?;
        // The responders use the socket until the process exits.
        std::mem::forget(questions);
        Ok(Self { outgoing: Pool::new(), responders, gate: SocketFilter::find(), sink })
    }

    fn send(&mut self, to: SocketAddr, frame: &[u8]) {
        let now = Instant::now();
        let needs_redial = |dialled| self.sink.needs_redial(to.ip(), dialled);
        // This only fails for lack of memory or descriptors, and frames may be dropped.
        if let Ok(socket) =
            self.outgoing.get(to, (now, now), needs_redial, || Socket::dial(nng::nng_push0_open, to))
        {
            let message = message(frame);
            // SAFETY: we own the message, and still do if sending fails.
            unsafe {
                if nng::nng_sendmsg(socket.0, message, nng::NNG_FLAG_NONBLOCK as c_int) != 0 {
                    nng::nng_msg_free(message);
                }
            }
        }
    }

    fn ask(&mut self, number: u32, to: SocketAddr, question: &[u8], limit: Duration) {
        let (now, to) = (Instant::now(), next_port(to));
        let needs_redial = |dialled| self.sink.needs_redial(to.ip(), dialled);
        let socket =
            self.outgoing.get(to, (now, now + limit), needs_redial, || Socket::dial(nng::nng_req0_open, to));
        let asked = socket.and_then(|socket| Ask::start(socket, number, question, limit, self.sink.clone()));
        if let Err(why) = asked {
            self.sink.put(Report::Answer(number, Err(why)));
        }
    }

    fn reply(&mut self, number: u32, answer: Option<&[u8]>) {
        if let Some(responder) = self.responders.get(number as usize) {
            responder.reply(answer);
        }
    }

    fn block(&mut self, addresses: Vec<IpAddr>) {
        self.gate.block(addresses);
    }
}

/// Requests use the next port up.
fn next_port(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port().wrapping_add(1))
}

/// Initialises nng with as few threads as possible, since traffic is light.
fn init_nng() -> Result<(), String> {
    // SAFETY: all fields are integers or optional function pointers, for which zero is valid.
    let mut few: nng::nng_init_params = unsafe { std::mem::zeroed() };
    (few.num_task_threads, few.max_task_threads) = (2, 2);
    (few.num_expire_threads, few.max_expire_threads) = (1, 1);
    (few.num_poller_threads, few.max_poller_threads) = (1, 1);
    few.num_resolver_threads = 1;
    // SAFETY: the parameters are read during the call only.
    check(unsafe { nng::nng_init(&few) })
}

/// Receives one-way frames.
struct Inbox {
    socket: Socket,
    operation: Operation,
    sink: Sink,
}

impl Inbox {
    fn start(socket: Socket, sink: Sink) -> Result<(), String> {
        unsafe extern "C" fn done(inbox: *mut c_void) {
            // SAFETY: the inbox is leaked and never mutably borrowed.
            unsafe { &*inbox.cast::<Inbox>() }.take();
        }
        let inbox: &'static Self = Box::leak(Box::new(Self { socket, operation: Operation::none(), sink }));
        let context: *const Self = inbox;
        // SAFETY: `done` expects an `Inbox`.
        unsafe { inbox.operation.make(done, context.cast_mut().cast()) }?;
        inbox.next();
        Ok(())
    }

    fn next(&self) {
        // SAFETY: the operation is idle.
        unsafe { nng::nng_socket_recv(self.socket.0, self.operation.get()) };
    }

    fn take(&self) {
        match self.operation.result() {
            nng::nng_err::NNG_OK => {
                let (origin, frame) = self.operation.received();
                if self.sink.accepts(origin.address) {
                    self.sink.put(Report::Frame(origin, frame));
                } else {
                    close(origin);
                }
            }
            nng::nng_err::NNG_ECLOSED | nng::nng_err::NNG_ESTOPPED => return,
            _ => {}
        }
        self.next();
    }
}

fn close(origin: Origin) {
    // SAFETY: nng validates the handle.
    unsafe { nng::nng_pipe_close(nng::nng_pipe { _bindgen_opaque_blob: origin.connection }) };
}

/// Receives and answers one request at a time.
struct Responder {
    number: u32,
    context: nng::nng_ctx,
    operation: Operation,
    state: Mutex<State>,
    sink: Sink,
}

/// What a responder is waiting for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Question,
    /// trimtabd's reply.
    Answer,
    /// Completion of the send.
    Sent,
}

impl Responder {
    fn start(socket: &Socket, number: u32, sink: Sink) -> Result<&'static Self, String> {
        unsafe extern "C" fn done(responder: *mut c_void) {
            // SAFETY: the responder is leaked and never mutably borrowed.
            unsafe { &*responder.cast::<Responder>() }.done();
        }
        let mut context = nng::nng_ctx::default();
        // SAFETY: `context` is a valid out-pointer.
        check_int(unsafe { nng::nng_ctx_open(&mut context, socket.0) })?;
        let state = Mutex::new(State::Question);
        let responder: &'static Self =
            Box::leak(Box::new(Self { number, context, operation: Operation::none(), state, sink }));
        let context: *const Self = responder;
        // SAFETY: `done` expects a `Responder`.
        unsafe { responder.operation.make(done, context.cast_mut().cast()) }?;
        responder.next();
        Ok(responder)
    }

    fn next(&self) {
        // SAFETY: the operation is idle.
        unsafe { nng::nng_ctx_recv(self.context, self.operation.get()) };
    }

    fn done(&self) {
        let result = self.operation.result();
        if matches!(result, nng::nng_err::NNG_ECLOSED | nng::nng_err::NNG_ESTOPPED) {
            return;
        }
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if *state == State::Sent {
            if result != nng::nng_err::NNG_OK {
                self.operation.free_unsent();
            }
            *state = State::Question;
        } else if result == nng::nng_err::NNG_OK {
            let (origin, question) = self.operation.received();
            let welcome = self.sink.accepts(origin.address);
            if welcome && self.sink.put(Report::Question(origin, self.number, question)) {
                *state = State::Answer;
                return;
            }
            close(origin);
        }
        drop(state);
        self.next();
    }

    fn reply(&self, answer: Option<&[u8]>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if *state != State::Answer {
            return;
        }
        *state = if answer.is_some() { State::Sent } else { State::Question };
        drop(state);
        let Some(answer) = answer else { return self.next() };
        // SAFETY: the operation is idle, and takes the message.
        unsafe {
            nng::nng_aio_set_msg(self.operation.get(), message(answer));
            nng::nng_ctx_send(self.context, self.operation.get());
        }
    }
}

/// An outgoing request. Its last callback frees it.
struct Ask {
    number: u32,
    context: nng::nng_ctx,
    operation: Operation,
    until: nng::nng_time,
    is_sent: bool,
    sink: Sink,
}

impl Ask {
    fn start(
        socket: &Socket,
        number: u32,
        question: &[u8],
        limit: Duration,
        sink: Sink,
    ) -> Result<(), String> {
        unsafe extern "C" fn done(ask: *mut c_void) {
            let ask = ask.cast::<Ask>();
            // SAFETY: the callback has exclusive access to the request, and only the last call frees it.
            unsafe {
                if (*ask).advance() {
                    nng::nng_ctx_close((*ask).context);
                    nng::nng_aio_reap((*ask).operation.get());
                    drop(Box::from_raw(ask));
                }
            }
        }
        let mut context = nng::nng_ctx::default();
        // SAFETY: `context` is a valid out-pointer, and the option name is NUL-terminated.
        unsafe {
            check_int(nng::nng_ctx_open(&mut context, socket.0))?;
            // Never resend: requests are not necessarily idempotent.
            let name = nng::NNG_OPT_REQ_RESENDTIME.as_ptr().cast();
            check_int(nng::nng_ctx_set_ms(context, name, nng::NNG_DURATION_INFINITE))?;
        }
        // SAFETY: no preconditions.
        let until = unsafe { nng::nng_clock() } + limit.as_millis() as nng::nng_time;
        let ask =
            Box::new(Self { number, context, operation: Operation::none(), until, is_sent: false, sink });
        let ask = Box::into_raw(ask);
        // SAFETY: `done` expects an `Ask`, and owns it once the operation has started.
        unsafe {
            if let Err(why) = (*ask).operation.make(done, ask.cast()) {
                drop(Box::from_raw(ask));
                return Err(why);
            }
            let aio = (*ask).operation.get();
            nng::nng_aio_set_expire(aio, until);
            nng::nng_aio_set_msg(aio, message(question));
            nng::nng_ctx_send(context, aio);
        }
        Ok(())
    }

    /// Handles a completed send or receive. Returns whether the request is finished.
    fn advance(&mut self) -> bool {
        let answer = match check(self.operation.result()) {
            Ok(()) if !self.is_sent => {
                self.is_sent = true;
                // SAFETY: the operation is idle.
                unsafe {
                    nng::nng_aio_set_expire(self.operation.get(), self.until);
                    nng::nng_ctx_recv(self.context, self.operation.get());
                }
                return false;
            }
            Ok(()) => Ok(self.operation.received().1),
            Err(why) => {
                if !self.is_sent {
                    self.operation.free_unsent();
                }
                Err(why)
            }
        };
        self.sink.put(Report::Answer(self.number, answer));
        true
    }
}
