// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The workloads, as the client runs them.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream, UdpSocket},
    thread,
    time::{Duration, Instant},
};

use super::{PATIENCE, STREAMS, machine::Description, request, results::Figure, server};

/// The longest answer that is read.
const MAX_ANSWER: u64 = 4096;

/// After this time a datagram counts as lost.
const LOST: Duration = Duration::from_secs(1);

type Workload = fn(SocketAddr, Duration) -> io::Result<Vec<(Figure, f64)>>;

/// Each workload, with its name in error messages.
pub const WORKLOADS: [(&str, Workload); 5] = [
    ("one TCP stream", |server, time| {
        Ok(vec![(Figure::TcpStreamMbps, throughput(server, time, 1)?)])
    }),
    ("parallel TCP streams", |server, time| {
        Ok(vec![(
            Figure::TcpStreamsMbps,
            throughput(server, time, STREAMS)?,
        )])
    }),
    ("TCP round trips", tcp_round_trips),
    ("UDP round trips", udp_round_trips),
    ("new TCP connections", connections),
];

pub fn describe(server: SocketAddr) -> io::Result<Description> {
    let answer = answer(open(server, request::DESCRIBE)?)?;
    serde_json::from_slice(&answer).map_err(|_| io::Error::other("the answer is not understood"))
}

pub fn finish(server: SocketAddr) -> io::Result<()> {
    answer(open(server, request::QUIT)?).map(drop)
}

/// Linux reports a socket's timeout as EAGAIN, whose text is "Resource temporarily unavailable".
pub fn explain_timeout(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::WouldBlock {
        return error;
    }
    let message = format!("no answer within {} s", PATIENCE.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, message)
}

fn open(server: SocketAddr, request: u8) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&server, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    stream.write_all(&[request])?;
    Ok(stream)
}

/// Reads until the server closes the connection.
fn answer(stream: TcpStream) -> io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    match stream.take(MAX_ANSWER).read_to_end(&mut answer)? {
        0 => Err(io::Error::other(
            "the connection was closed without an answer",
        )),
        _ => Ok(answer),
    }
}

/// Runs a step at least once and until the time is over, and returns how long each took.
fn repeat(time: Duration, mut step: impl FnMut() -> io::Result<()>) -> io::Result<Vec<Duration>> {
    let (began, mut times) = (Instant::now(), Vec::new());
    let mut last = began;
    while times.is_empty() || last - began < time {
        step()?;
        let now = Instant::now();
        times.push(now - std::mem::replace(&mut last, now));
    }
    Ok(times)
}

/// In Mbit/s, until the server has read everything.
fn throughput(server: SocketAddr, time: Duration, streams: usize) -> io::Result<f64> {
    let block = &vec![0; 1 << 17];
    let send = |mut stream: TcpStream| -> io::Result<usize> {
        let blocks = repeat(time, || stream.write_all(block))?.len();
        stream.shutdown(Shutdown::Write)?;
        answer(stream).map(|_| blocks * block.len())
    };
    let streams = (0..streams).map(|_| open(server, request::DISCARD));
    let streams = streams.collect::<io::Result<Vec<_>>>()?;
    let began = Instant::now();
    let bytes = thread::scope(|scope| {
        let senders = streams.into_iter().map(|it| scope.spawn(|| send(it)));
        let senders: Vec<_> = senders.collect();
        let sent = senders
            .into_iter()
            .map(|it| it.join().expect("it does not panic"));
        sent.sum::<io::Result<usize>>()
    })?;
    Ok(bytes as f64 * 8e-6 / began.elapsed().as_secs_f64())
}

/// The median and the 99th percentile, in microseconds.
fn percentiles(mut times: Vec<Duration>) -> [f64; 2] {
    times.sort_unstable();
    [50, 99].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e6)
}

fn tcp_round_trips(server: SocketAddr, time: Duration) -> io::Result<Vec<(Figure, f64)>> {
    let mut stream = open(server, request::ECHO)?;
    let step = || {
        stream
            .write_all(&[0])
            .and_then(|()| stream.read_exact(&mut [0]))
    };
    let [median, tail] = percentiles(repeat(time, step)?);
    Ok(vec![
        (Figure::TcpRoundTripUs, median),
        (Figure::TcpRoundTripP99Us, tail),
    ])
}

/// A lost datagram is counted and sent again.
fn udp_round_trips(server: SocketAddr, time: Duration) -> io::Result<Vec<(Figure, f64)>> {
    let socket = UdpSocket::bind((server::any_address(server.ip()), 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(LOST))?;
    let (mut number, mut lost) = (0_u64, 0_u32);
    let step = || {
        number += 1;
        let (began, mut reply) = (Instant::now(), [0; 8]);
        socket.send(&number.to_be_bytes())?;
        while reply != number.to_be_bytes() {
            match socket.recv(&mut reply) {
                _ if began.elapsed() > PATIENCE => return Err(io::ErrorKind::TimedOut.into()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    lost += 1;
                    socket.send(&number.to_be_bytes())?
                }
                other => other?,
            };
        }
        Ok(())
    };
    let [median, _] = percentiles(repeat(time, step)?);
    Ok(vec![
        (Figure::UdpRoundTripUs, median),
        (Figure::UdpLost, lost.into()),
    ])
}

fn connections(server: SocketAddr, time: Duration) -> io::Result<Vec<(Figure, f64)>> {
    let times = repeat(time, || answer(open(server, request::GREET)?).map(drop))?;
    let rate = times.len() as f64 / times.iter().sum::<Duration>().as_secs_f64();
    Ok(vec![(Figure::TcpConnectionsPerSecond, rate)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_silent_server_is_a_timeout() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = || TcpStream::connect(server.local_addr().unwrap()).unwrap();
        let message = |stream| explain_timeout(answer(stream).unwrap_err()).to_string();

        let closed = connect();
        drop(server.accept().unwrap());
        assert!(message(closed).contains("was closed"));

        let silent = connect();
        let timeout = Duration::from_millis(1);
        silent.set_read_timeout(Some(timeout)).unwrap();
        assert!(message(silent).contains("no answer within"));
    }

    #[test]
    fn lost_datagram_is_counted() {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (address, socket) = (server.local_addr().unwrap(), server.try_clone().unwrap());
        thread::spawn(move || {
            let mut datagram = [0; 8];
            socket.recv(&mut datagram).unwrap();
            let (_, client) = socket.recv_from(&mut datagram).unwrap();
            socket.send_to(&datagram, client).unwrap();
        });
        let figures = udp_round_trips(address, Duration::ZERO).unwrap();
        assert!(
            matches!(figures[1], (Figure::UdpLost, 1.0..)),
            "{figures:?}"
        );
    }
}
