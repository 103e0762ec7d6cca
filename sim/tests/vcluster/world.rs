//! The state as tasks share it, and one trimtab-vcd's view of it.

use crate::state::State;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

/// There is one thread. The lock only satisfies the traits, and is never held over a wait.
#[derive(Clone)]
pub(crate) struct World(Arc<Mutex<State>>);

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State::new(seed))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a task whose panic fails the test.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        let world = self.clone();
        tokio::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                let mut state = world.lock();
                state.panic.get_or_insert(panic);
                state.changed.notify_one();
            }
        })
    }
}

/// One run of trimtab-vcd. It implements all the traits through which that reaches the world.
#[derive(Clone)]
pub(crate) struct Process {
    pub world: World,
    pub host: usize,
    pub life: u64,
    /// The bus lets it wait for only so many answers.
    pub calls: Arc<Semaphore>,
}

impl Process {
    /// Takes a step. `None` if the process has been killed: its code runs on to the next wait, but must have no effect.
    pub(crate) fn step(&self) -> Option<MutexGuard<'_, State>> {
        let mut state = self.world.lock();
        state.step();
        self.is_alive(&state).then_some(state)
    }

    pub(crate) fn is_alive(&self, state: &State) -> bool {
        state.hosts[self.host].life == Some(self.life)
    }
}
