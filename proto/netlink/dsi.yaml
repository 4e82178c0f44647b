# SPDX-License-Identifier: GPL-2.0 OR Apache-2.0
#
# The generic netlink family of dsm.ko, in the kernel's own specification language
# (Documentation/netlink/genetlink.yaml schema), so that the kernel's ynl client speaks to it.
# Normative for dsm/netlink (kernel side) and proto/src/netlink (user side). Numbers, once released,
# never change meaning: new attributes and commands are only appended.
---
name: dsi
protocol: genetlink
doc: >-
  Distributed Security Infrastructure: policy, node map, keys and audit of dsm.ko. Every command that
  changes something, and every one that reveals a label, needs CAP_MAC_ADMIN in the initial user namespace,
  of the sender and of whoever opened the socket; the module checks that itself, so no flag says it here.
  Every refusal carries an extended acknowledgement that names the fault and the fix in at most 79 bytes.

definitions:
  -
    type: enum
    name: mode
    doc: What the module does with a refusal.
    entries: [no-policy, permissive, enforcing, closed]
  -
    type: enum
    name: reason
    doc: Why a packet or an act was, or would have been, refused.
    entries:
      - none
      - no-permission
      - denied-by-rule
      - no-label
      - bad-label
      - bad-mac
      - wrong-source
      - unknown-node
      - unknown-epoch
      - not-hosted
      - no-transition
      - kernel-label
      - no-policy
      - no-memory
      - not-bound
      - unsafe-exec
      - source-route
      - staged-deny
      - staged-grant
  -
    type: enum
    name: phase
    doc: A phase of the node's life, as administrators say it. Rules of a policy may hold in some only.
    entries: [installation, activation, configuration, execution]
  -
    type: enum
    name: class
    entries: [socket, network, transition, process, system]

attribute-sets:
  -
    name: status
    attributes:
      - {name: module-version, type: string}
      - {name: mode, type: u32, enum: mode}
      - {name: policy-version, type: u64, doc: "Version of the policy in force; 0 is none"}
      - {name: policy-epoch, type: u64, doc: "Rises by one at each installation"}
      - {name: snid, type: u32}
      - {name: cluster, type: binary, display-hint: uuid, checks: {exact-len: 16}}
      - {name: key-epoch, type: u32}
      - {name: nodes, type: u32, doc: "Entries of the node map"}
      - {name: tasks, type: u64, doc: "Tasks with a ScID of their own"}
      - {name: sockets, type: u64, doc: "Sockets with an entry"}
      - {name: anchor, type: u8, doc: "1 if a policy anchor is loaded"}
      - {name: hooks, type: string, multi-attr: true, doc: 'Each claimed LSM hook and its slot, as "hook:slot"'}
      - {name: counter, type: nest, multi-attr: true, nested-attributes: counter}
      - {name: instance, type: u64, doc: "Drawn at random when the module was loaded, never 0: another number, another load"}
      - {name: phase, type: u32, enum: phase}
      - {name: signers-version, type: u64, doc: "Changes of the policy signers since the anchor"}
      - {name: image-format, type: u32, doc: "Newest policy image version that the module reads; absent means 5"}
  -
    name: counter
    attributes:
      - {name: name, type: string}
      - {name: value, type: u64}
  -
    name: config
    attributes:
      - {name: snid, type: u32}
      - {name: cluster, type: binary, display-hint: uuid, checks: {exact-len: 16}}
      - {name: anchor, type: binary, doc: "DER X.509 certificate of the policy signers' anchor; taken once"}
      - {name: phase, type: u32, enum: phase, doc: "What is allowed in this phase no more ends before the answer"}
  -
    name: policy
    attributes:
      - {name: size, type: u32, doc: "Bytes of the whole image"}
      - {name: offset, type: u32}
      - {name: data, type: binary}
      - {name: signature, type: binary, doc: "Detached CMS over the image, or over the set of signers, DER; of several signers one after the other"}
      - {name: version, type: u64}
  -
    name: node
    attributes:
      - {name: snid, type: u32}
      - {name: address, type: binary, multi-attr: true, display-hint: ipv4-or-v6, doc: '4 or 16 bytes, network order; present, it replaces all addresses of the node'}
      - {name: key-epoch, type: u32}
      - {name: tx-key, type: binary, checks: {exact-len: 16}, doc: "Pair key K(self to snid) of key-epoch"}
  -
    name: key
    attributes:
      - {name: epoch, type: u32}
      - {name: secret, type: binary, checks: {exact-len: 16}, doc: "This node's receive secret of the epoch"}
      - {name: active, type: u8, doc: "1 to stamp with this epoch from now on"}
  -
    name: task
    attributes:
      - {name: pid, type: u32, doc: "In the caller's pid namespace; absent means the caller"}
      - {name: scid, type: u32}
      - {name: adopt, type: u8, doc: "1 with task-set: only move a process of the default zone (else EBUSY), with its sockets that are not established TCP connections"}
  -
    name: event
    attributes:
      - {name: id, type: u64, doc: "Serial of the event since the module was loaded"}
      - {name: time-ns, type: u64, doc: "CLOCK_REALTIME"}
      - {name: enforced, type: u8, doc: '1 refused, 0 would have been refused'}
      - {name: reason, type: u32, enum: reason}
      - {name: class, type: u32, enum: class}
      - {name: permission, type: string}
      - {name: sscid, type: u32}
      - {name: ssnid, type: u32}
      - {name: tscid, type: u32}
      - {name: tsnid, type: u32}
      - {name: protocol, type: u8}
      - {name: saddr, type: binary, display-hint: ipv4-or-v6}
      - {name: daddr, type: binary, display-hint: ipv4-or-v6}
      - {name: sport, type: u16}
      - {name: dport, type: u16}
      - {name: pid, type: u32}
      - {name: comm, type: string}
      - {name: rule, type: u32}
      - {name: policy-version, type: u64}
      - {name: suppressed, type: u64, doc: "Events lost to the rate limit since the last one sent"}
      - {name: hook, type: string}
      - {name: mode, type: u32, enum: mode}
      - {name: instance, type: u64, doc: "That of the status: serials count from 1 in each load"}
      - {name: phase, type: u32, enum: phase, doc: "Of the node's life, when it decided"}
      - {name: path, type: string, doc: 'Name of the AF_UNIX socket of a unix_connect or unix_send denial; a backslash and bytes outside of "!" to "~" as \xNN'}

operations:
  enum-model: unified
  list:
    - {name: status-get, doc: "State and counters of the module; version and mode alone for who lacks CAP_MAC_ADMIN", attribute-set: status, do: {reply: {attributes: [module-version, mode, policy-version, policy-epoch, snid, cluster, key-epoch, nodes, tasks, sockets, anchor, hooks, counter, instance, phase, signers-version, image-format]}}}
    - {name: config-set, doc: "Give the node its id, cluster, anchor or phase; another id than before drops node map and keys", attribute-set: config, do: {request: {attributes: [snid, cluster, anchor, phase]}}}
    - {name: policy-begin, doc: "Open a transaction for an image of size bytes; replaces an open one of the same caller", attribute-set: policy, do: {request: {attributes: [size]}}}
    - {name: policy-data, doc: "One chunk of the image", attribute-set: policy, do: {request: {attributes: [offset, data]}}}
    - {name: policy-commit, doc: "Verify and install; ends the transaction either way", attribute-set: policy, do: {request: {attributes: [signature]}, reply: {attributes: [version]}}}
    - {name: policy-abort, attribute-set: policy, doc: "Drop the open transaction", do: {}}
    - {name: node-set, doc: "Add or replace a node of the map or one epoch's key of it", attribute-set: node, do: {request: {attributes: [snid, address, key-epoch, tx-key]}}}
    - {name: node-del, doc: "Take a node and its keys out of the map", attribute-set: node, do: {request: {attributes: [snid]}}}
    - {name: node-get, doc: "The node map; keys are never shown", attribute-set: node, dump: {reply: {attributes: [snid, address, key-epoch]}}}
    - {name: key-set, doc: "Set this node's receive secret of an epoch, or the epoch to stamp with; two epochs are kept", attribute-set: key, do: {request: {attributes: [epoch, secret, active]}}}
    - {name: task-get, doc: "ScID of a task; dumped, of all that are not in the default zone", attribute-set: task, do: {request: {attributes: [pid]}, reply: {attributes: [pid, scid]}}, dump: {reply: {attributes: [pid, scid]}}}
    - {name: task-set, doc: 'Give a process, all its threads, a ScID; by default the caller', attribute-set: task, do: {request: {attributes: [pid, scid, adopt]}}}
    - {name: denial, doc: "A refusal", attribute-set: event, event: {attributes: [id, time-ns, enforced, reason, class, permission, sscid, ssnid, tscid, tsnid, protocol, saddr, daddr, sport, dport, pid, comm, rule, policy-version, suppressed, hook, instance, phase, path]}, mcgrp: audit}
    - {name: policy-changed, doc: "A policy was installed", attribute-set: event, event: {attributes: [id, time-ns, mode, policy-version]}, mcgrp: audit}
    - {name: signers-set, doc: "Who signs policies from now on (docs/signers.md): data is the next set, signed by the signers in force and by those it names", attribute-set: policy, do: {request: {attributes: [data, signature]}}}

mcast-groups:
  list:
    - {name: audit, flags: [admin-perm]}
