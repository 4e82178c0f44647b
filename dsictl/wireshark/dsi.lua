-- SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
-- Shows DSI's packet labels (docs/internals/wire-format.md) in Wireshark and tshark. It has no keys, so it does not verify them.
--
-- It is a postdissector, because Wireshark has no dissector table for IPv6 options.

local dsi = Proto("dsi_label", "DSI packet label")

local IPV4_OPTION, FIRST_OTHER_OPTION, IPV6_OPTION = 158, 153, 30
local END_OF_OPTIONS, NO_OPERATION = 0, 1
-- With the option's type and length.
local LENGTH = 20
local VERSION = 1

local reserved = { [0] = "kernel", [1] = "management", [2] = "default", [0xFFFFFFFF] = "invalid" }

local fields = {
    option = ProtoField.uint8("dsi_label.option", "Option type"),
    version = ProtoField.uint8("dsi_label.version", "Version", base.DEC, nil, 0xF0),
    stream = ProtoField.bool("dsi_label.flags.stream", "Stream", 8, nil, 0x01),
    has_port = ProtoField.bool("dsi_label.flags.port", "Translated port", 8, nil, 0x02),
    epoch = ProtoField.uint8("dsi_label.epoch", "Key epoch (low 8 bits)"),
    port = ProtoField.uint16("dsi_label.port", "Sender's port before translation"),
    snid = ProtoField.uint16("dsi_label.snid", "SnID (node)"),
    scid = ProtoField.uint32("dsi_label.scid", "ScID (zone)"),
    mac = ProtoField.bytes("dsi_label.mac", "MAC (not verified)"),
}
dsi.fields = fields

local malformed = ProtoExpert.new(
    "dsi_label.malformed", "The label is truncated, or has an unknown length or version",
    expert.group.MALFORMED, expert.severity.WARN)
dsi.experts = { malformed }

local ipv4_header_length = Field.new("ip.hdr_len")
local ipv6_option_type = Field.new("ipv6.opt.type")

-- Whether an option that starts at `at` and may extend to `limit` has the shape of a label.
local function is_label(tvb, at, limit, length_byte)
    return at + LENGTH <= limit
        and tvb(at + 1, 1):uint() == length_byte
        and tvb(at + 2, 1):bitfield(0, 4) == VERSION
end

local function show(tvb, at, limit, length_byte, tree)
    local item = tree:add(dsi, tvb(at, math.min(LENGTH, limit - at)))
    item:add(fields.option, tvb(at, 1))
    if not is_label(tvb, at, limit, length_byte) then
        item:add_proto_expert_info(malformed)
        return
    end
    local flags, snid, scid = tvb(at + 2, 1), tvb(at + 6, 2), tvb(at + 8, 4)
    item:add(fields.version, flags)
    item:add(fields.stream, flags)
    item:add(fields.has_port, flags)
    item:add(fields.epoch, tvb(at + 3, 1))
    if flags:bitfield(6, 1) == 1 then
        item:add(fields.port, tvb(at + 4, 2))
    end
    item:add(fields.snid, snid)
    local zone = item:add(fields.scid, scid)
    if reserved[scid:uint()] then
        zone:append_text(" (" .. reserved[scid:uint()] .. ")")
    end
    item:add(fields.mac, tvb(at + 12, 8))
    item:append_text(string.format(", ScID: %.0f, SnID: %.0f", scid:uint(), snid:uint()))
end

local function dissect_ipv4(header_length, tree)
    local tvb, first = header_length.source, header_length.offset + 20
    local limit = math.min(header_length.offset + header_length.value, tvb:len())
    local at = first
    while at < limit do
        local option = tvb(at, 1):uint()
        -- A cluster can choose another number, which is valid in first place only. Its shape identifies it.
        local is_other = at == first and option >= FIRST_OTHER_OPTION and is_label(tvb, at, limit, LENGTH)
        if option == IPV4_OPTION or is_other then
            show(tvb, at, limit, LENGTH, tree)
        end
        if option == NO_OPERATION then
            at = at + 1
        elseif option == END_OF_OPTIONS or at + 1 >= limit or tvb(at + 1, 1):uint() < 2 then
            return
        else
            at = at + tvb(at + 1, 1):uint()
        end
    end
end

function dsi.dissector(_, _, tree)
    for _, header_length in ipairs({ ipv4_header_length() }) do
        dissect_ipv4(header_length, tree)
    end
    for _, option in ipairs({ ipv6_option_type() }) do
        if option.value == IPV6_OPTION then
            show(option.source, option.offset, option.source:len(), LENGTH - 2, tree)
        end
    end
end

register_postdissector(dsi)
