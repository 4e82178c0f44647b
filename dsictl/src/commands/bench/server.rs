// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl bench serve`: the far end of the workloads.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream, UdpSocket},
    sync::{Arc, mpsc},
    thread,
};

use super::{BenchError, PATIENCE, STREAMS, machine::Description, request};
use crate::{failure::Failure, output::Output};

/// Serves `client` until it has finished.
pub fn serve(client: IpAddr, port: u16, output: &Output) -> Result<(), Failure> {
    let listen = || -> io::Result<_> {
        let tcp = TcpListener::bind((any_address(client), port))?;
        let address = tcp.local_addr()?;
        Ok((Arc::new(tcp), UdpSocket::bind(address)?, address.port()))
    };
    let (tcp, udp, port) = listen().map_err(|source| BenchError::Listen { port, source })?;
    let is_client = move |address: IpAddr| address.to_canonical() == client;
    let (report, reports) = mpsc::channel();
    // The threads exist beforehand, so that the connection rate does not include their creation.
    for _ in 0..=STREAMS {
        let (tcp, report) = (tcp.clone(), report.clone());
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 17];
            for (stream, from) in std::iter::repeat_with(|| tcp.accept()).flatten() {
                let note = match is_client(from.ip()).then(|| answer(stream, &mut buffer)) {
                    Some(Ok(request::QUIT)) => None,
                    Some(Ok(_)) => continue,
                    Some(Err(error)) => Some(format!("a connection failed: {error}")),
                    None => Some(format!("ignored {}", from.ip().to_canonical())),
                };
                // The receiver is gone only when the process ends.
                let _ = report.send(note);
            }
        });
    }
    thread::spawn(move || {
        let mut datagram = [0; 8];
        loop {
            if let Ok((length, from)) = udp.recv_from(&mut datagram)
                && is_client(from.ip())
            {
                // The client reports missing replies.
                let _ = udp.send_to(&datagram[..length], from);
            }
        }
    });
    output.note(&format!(
        "waiting for `dsictl bench run` from {client} on port {port}"
    ));
    reports
        .iter()
        .map_while(|note| note)
        .for_each(|note| output.note(&note));
    Ok(())
}

/// The unspecified address of this one's family.
pub fn any_address(like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Serves one connection, and returns its request. The server closes first, so the client's ports are free at once.
fn answer(mut stream: TcpStream, buffer: &mut [u8]) -> io::Result<u8> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut byte = [0];
    stream.read_exact(&mut byte)?;
    let [request] = byte;
    match request {
        request::DESCRIBE => {
            let description = Description::of_this_machine().map_err(io::Error::other)?;
            stream.write_all(&serde_json::to_vec(&description)?)?;
        }
        request::DISCARD => {
            while stream.read(buffer)? > 0 {}
            stream.write_all(&byte)?;
        }
        request::ECHO => {
            stream.set_nodelay(true)?;
            while stream.read(&mut byte)? > 0 {
                stream.write_all(&byte)?;
            }
        }
        request::GREET | request::QUIT => stream.write_all(&byte)?,
        _ => return Err(io::Error::other("it is not from `dsictl bench run`")),
    }
    Ok(request)
}
