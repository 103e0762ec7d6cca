//! The `survive` demo: a host is emptied under an MPI job, then the job is parked for an urgent one, and goes on to the right result.

use crate::scenario::progress::Progress;
use crate::scenario::vcluster::survive::{self, Job, run_urgent};
use crate::scenario::{Result, report};
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_stats::chart::{Axis, Chart, Line, Mark, Panel, Plot, Tone};
use trimtab_stats::page::{Block, Page};

/// How long the job runs undisturbed before, between and after the events.
const CALM: Duration = Duration::from_secs(8);

/// Runs the demo, prints the result and writes the report. Fails unless the job's result is right.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(120));
    progress.step("starting two private libvirt hosts, and building an image for nodes");
    let site = survive::site().start()?;
    progress.step("an MPI job with a node on each host");
    let job = Job::start(&site)?;
    let (begin, mut marks) = (Instant::now(), Vec::new());
    let mut event = |text: &str, happen: &dyn Fn() -> Result<()>| -> Result<f64> {
        std::thread::sleep(CALM);
        progress.step(text);
        let from = begin.elapsed().as_secs_f64();
        happen()?;
        let to = begin.elapsed().as_secs_f64();
        marks.push(Mark { from, to: Some(to), text: text.to_owned(), tone: Tone::Plain });
        job.goes_on(&site).map(|()| to - from)
    };
    let evacuation_s =
        event("its first host is emptied", &|| Ok(site.ctl(0, &["evacuate", "--wait"]).map(drop)?))?;
    let urgent_s = event("parked while an urgent job runs", &|| run_urgent(&site))?;
    std::thread::sleep(CALM);
    let (chart, steps, hosts) = (chart(&job, begin, marks), job.steps().len(), site.vc(0, &["ls"])?);
    let longest_s = job.finish(&site)?;
    let text = format!(
        "The job's first host was emptied in {evacuation_s:.0} s. Then the job was parked for an urgent one, which took {urgent_s:.0} s.\n\
         It went on by itself, and its result is right. The longest of its {steps} steps took {longest_s:.1} s, not counting the time parked."
    );
    let blocks = vec![Block::Text(text.clone()), Block::Chart(chart)];
    report::write(
        report_file,
        &Page { title: "An MPI job survives maintenance and preemption".to_owned(), blocks }.html(),
    )?;
    let figures =
        serde_json::json!({"evacuation_s": evacuation_s, "urgent_s": urgent_s, "longest_step_s": longest_s});
    report::json(json, &figures)?;
    site.down()?;
    progress.say(&format!("\n{hosts}\n{text}\n\nReport: {}", report_file.display()));
    Ok(true)
}

fn chart(job: &Job, begin: Instant, marks: Vec<Mark>) -> Chart {
    let mut counts = vec![0.0; begin.elapsed().as_secs() as usize];
    for at in job.steps().iter().filter_map(|(at, ..)| at.checked_duration_since(begin)) {
        counts.get_mut(at.as_secs() as usize).into_iter().for_each(|count| *count += 1.0);
    }
    let points = counts.into_iter().enumerate().map(|(second, count)| (second as f64 + 0.5, count)).collect();
    let panel =
        Panel { y: Axis::linear("steps a second"), lines: vec![Line { name: "job".to_owned(), points }] };
    Chart {
        name: "timeline".to_owned(),
        title: "Steps of an MPI job, as its user sees them".to_owned(),
        plot: Plot::Lines { x: Axis::time("time"), panels: vec![panel], marks },
    }
}
