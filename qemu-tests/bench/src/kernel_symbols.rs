//! A cache of the kernel's own symbols. A guest takes longer to send them over its serial port than to measure an operation.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file in `out` that holds the symbols of this kernel image.
pub fn place(out: &Path, image: &[u8]) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    image.hash(&mut hasher);
    out.join(format!("{:016x}.symbols", hasher.finish()))
}

/// Stores the kernel's symbols of a guest's answer, if it has them.
pub fn store(place: &Path, answer: &str) -> io::Result<()> {
    let Some(base) = base(answer) else {
        return Ok(());
    };
    let line =
        |(address, name): (u64, &str)| format!("symbol {:x} {name}\n", address.wrapping_sub(base));
    // Guests run at the same time.
    let new = place.with_extension(format!("{:?}", std::thread::current().id()));
    fs::write(&new, own(answer).map(line).collect::<String>())?;
    fs::rename(new, place)
}

/// The lines that the guest has left out of its answer, at the addresses of this boot.
pub fn load(place: &Path, answer: &str) -> io::Result<String> {
    let Some(base) = base(answer) else {
        return Ok(String::new());
    };
    let line =
        |(offset, name): (u64, &str)| format!("symbol {:x} {name}\n", offset.wrapping_add(base));
    Ok(own(&fs::read_to_string(place)?).map(line).collect())
}

fn base(answer: &str) -> Option<u64> {
    own(answer).find_map(|(address, name)| (name == "_stext").then_some(address))
}

/// The symbols that are of no module.
fn own(lines: &str) -> impl Iterator<Item = (u64, &str)> {
    lines.lines().filter_map(|line| {
        let (address, name) = line.trim().strip_prefix("symbol ")?.split_once(' ')?;
        let address = u64::from_str_radix(address, 16).ok()?;
        (!name.ends_with(']')).then_some((address, name))
    })
}

#[cfg(test)]
mod tests {
    use super::{load, place, store};

    #[test]
    fn the_kernels_symbols_move_with_it_and_a_modules_are_not_kept() {
        let place = place(&std::env::temp_dir(), &std::process::id().to_le_bytes());
        store(
            &place,
            "symbol 1000 _stext\r\nsymbol 1040 kfree\r\nsymbol 9000 hook[dsm]\r\n",
        )
        .unwrap();
        let loaded = load(&place, "symbol 3000 _stext\r\n").unwrap();
        std::fs::remove_file(place).unwrap();
        assert_eq!(loaded, "symbol 3000 _stext\nsymbol 3040 kfree\n");
    }
}
