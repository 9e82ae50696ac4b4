//! The load generator of `bench/run`. Its only argument is a [`Task`] in JSON.
//!
//! It prints `ready` when its connections and watchers are set up, and then one line of results in
//! JSON. The caller measures the servers' CPU time between the two lines. Any failed request ends it
//! with an error.

mod echo;
mod requests;
mod watchers;

use serde::Deserialize;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Task {
    Requests(requests::Load),
    Echo(echo::Load),
}

fn main() -> Result<(), Failure> {
    let task = std::env::args().nth(1).ok_or("this program is started by bench/run")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let results = match serde_json::from_str(&task)? {
        Task::Requests(load) => runtime.block_on(load.run())?,
        Task::Echo(load) => load.run()?,
    };
    println!("{results}");
    Ok(())
}
