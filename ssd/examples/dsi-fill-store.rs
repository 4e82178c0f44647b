//! Adds synthetic nodes to the store of a stopped server, for tests: `dsi-fill-store DIRECTORY COUNT`.

#[path = "../benches/scale/load/synthetic.rs"]
mod synthetic;

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, count] = arguments.as_slice() else {
        return Err("usage: dsi-fill-store DIRECTORY COUNT".into());
    };
    synthetic::fill(directory.as_ref(), count.parse()?, |_| Ok(None))
}
