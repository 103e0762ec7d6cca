//! Records a world's engine and replays each entry at once, after a trip through MessagePack.

use trimtab_tuner::decision::{Decision, Effect};
use trimtab_tuner::engine::recording::{Entry, Recorder};
use trimtab_tuner::engine::replay::Replay;
use trimtab_tuner::engine::{Engine, Tick};
use trimtab_tuner::sample::Sample;

/// A recording in progress, and its replay.
pub(crate) struct Tape {
    recorder: Recorder,
    replay: Replay,
    pub(crate) ticks: usize,
    pub(crate) would_try: Vec<Decision>,
}

impl Tape {
    /// Begins after the engine's last sample.
    pub(crate) fn new(engine: &Engine) -> Self {
        let mut tape = Self {
            recorder: Recorder::default(),
            replay: Replay::default(),
            ticks: 0,
            would_try: Vec::new(),
        };
        tape.play(Recorder::opening(engine));
        tape
    }

    /// Passes a sample to the engine, and panics if the replay finds something else.
    pub(super) fn observe(&mut self, engine: &mut Engine, sample: Sample) -> Tick {
        let (tick, entries) = self.recorder.observe(engine, sample);
        self.play(entries);
        assert_eq!(self.replay.host().usual_capacity, engine.host().usual_capacity, "in tick {}", self.ticks);
        tick
    }

    pub(super) fn note(&mut self, effect: &Effect) {
        self.recorder.note(std::slice::from_ref(effect));
    }

    fn play(&mut self, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            match rmp_serde::from_slice(&rmp_serde::to_vec_named(&entry).unwrap()).unwrap() {
                Entry::Config(config) => self.replay.configure(*config, None),
                Entry::State(state) => self.replay.resume(*state),
                Entry::Lessons(lessons) => self.replay.learn(*lessons),
                Entry::Decision(_) => {}
                Entry::Tick(tick) => {
                    let replayed = self.replay.tick(tick.sample, tick.control).unwrap();
                    self.ticks += 1;
                    assert_eq!(replayed.found, tick.found, "in tick {} of the recording", self.ticks);
                    self.would_try.extend(replayed.would_try);
                }
            }
        }
    }
}
