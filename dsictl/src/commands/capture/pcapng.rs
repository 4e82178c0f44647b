// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Encodes a capture as pcapng blocks, with one interface for each node. `to_vec` fills in block types and lengths.

use dsi_api::{inspection::MAX_SNAP_LENGTH, v1::CapturedPacket};
use pcap_parser::{
    EnhancedPacketBlock, InterfaceDescriptionBlock, InterfaceStatisticsBlock, Linktype, OptionCode,
    PcapNGOption, SectionHeaderBlock, ToVec,
};

const IF_NAME: OptionCode = OptionCode(2);
const EPB_FLAGS: OptionCode = OptionCode(2);
const ISB_IFRECV: OptionCode = OptionCode(4);
const ISB_IFDROP: OptionCode = OptionCode(5);

/// The packet directions in pcapng's `epb_flags` option.
const INBOUND: u32 = 1;
const OUTBOUND: u32 = 2;

/// The pcapng timestamp resolution: nine decimal places of a second.
const NANOSECONDS: u8 = 9;

fn option(code: OptionCode, value: &[u8]) -> PcapNGOption<'static> {
    let len = u16::try_from(value.len()).unwrap_or(u16::MAX);
    let value = value[..len.into()].to_vec().into();
    PcapNGOption { code, len, value }
}

fn encode(mut block: impl ToVec) -> Vec<u8> {
    block.to_vec().expect("writing to memory cannot fail")
}

/// The header blocks of a pcapng file. Each node's index is its interface number.
pub fn header<'a>(comment: &str, nodes: impl Iterator<Item = &'a str>) -> Vec<u8> {
    let program = concat!("dsictl ", env!("CARGO_PKG_VERSION"));
    let mut bytes = encode(SectionHeaderBlock {
        block_type: 0,
        block_len1: 0,
        bom: 0,
        major_version: 1,
        minor_version: 0,
        section_len: -1,
        options: vec![
            option(OptionCode::Comment, comment.as_bytes()),
            option(OptionCode::ShbUserAppl, program.as_bytes()),
        ],
        block_len2: 0,
    });
    bytes.extend(nodes.flat_map(|node| {
        encode(InterfaceDescriptionBlock {
            block_type: 0,
            block_len1: 0,
            linktype: Linktype::RAW,
            reserved: 0,
            snaplen: MAX_SNAP_LENGTH,
            options: vec![option(IF_NAME, node.as_bytes())],
            block_len2: 0,
            if_tsresol: NANOSECONDS,
            if_tsoffset: 0,
        })
    }));
    bytes
}

/// The pcapng block of one packet. It is valid whatever data the node has sent.
pub fn packet(interface: u32, packet: &CapturedPacket) -> Vec<u8> {
    let data = &packet.data[..packet.data.len().min(MAX_SNAP_LENGTH as usize)];
    let time = u64::try_from(packet.unix_ns).unwrap_or_default();
    let direction = if packet.outgoing { OUTBOUND } else { INBOUND };
    encode(EnhancedPacketBlock {
        block_type: 0,
        block_len1: 0,
        if_id: interface,
        ts_high: (time >> 32) as u32,
        ts_low: time as u32,
        caplen: data.len() as u32,
        origlen: packet.length.max(data.len() as u32),
        data,
        options: vec![option(EPB_FLAGS, &direction.to_le_bytes())],
        block_len2: 0,
    })
}

/// The pcapng block with one node's counts of captured and lost packets, for the end of the file.
pub fn statistics(interface: u32, unix_ns: u64, packets: u64, lost: u64) -> Vec<u8> {
    encode(InterfaceStatisticsBlock {
        block_type: 0,
        block_len1: 0,
        if_id: interface,
        ts_high: (unix_ns >> 32) as u32,
        ts_low: unix_ns as u32,
        options: vec![
            option(ISB_IFRECV, &packets.saturating_add(lost).to_le_bytes()),
            option(ISB_IFDROP, &lost.to_le_bytes()),
        ],
        block_len2: 0,
    })
}
