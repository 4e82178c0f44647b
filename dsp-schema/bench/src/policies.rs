// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Generates one policy in the language of each measured system. It allows a given number of pairs of zones to
//! communicate, and no others. This module does not measure anything.

use std::io::{self, Write};

use dsi_engine::{NetworkPermission, ScId};
use dsp_schema::policy::{Body, Class, Ends, Permission, Permissions};
use dsp_schema::{NAMESPACE, Policy, Zones};

/// The first zone's ScID.
const FIRST: u32 = 1000;

/// A benchmark policy, given by its number of allowed pairs of zones. It uses as few zones as possible.
#[derive(Clone, Copy, Debug)]
pub struct Pairs(pub u32);

impl Pairs {
    /// The number of zones.
    pub fn zones(self) -> u32 {
        self.0.isqrt() + u32::from(self.0.isqrt().pow(2) < self.0)
    }

    /// The source and target of each pair, numbered from 0.
    fn all(self) -> impl Iterator<Item = (u32, u32)> {
        let zones = self.zones();
        (0..self.0).map(move |n| (n % zones, n / zones))
    }

    /// Pairs of ScIDs to look up. On average, half are allowed pairs, and the others are of zones without rules.
    pub fn questions(self, number: usize) -> Vec<(ScId, ScId)> {
        let mut random = fastrand::Rng::with_seed(7);
        (0..number)
            .map(|_| {
                let n = random.u32(0..self.0);
                let beyond = if random.bool() { self.zones() } else { 0 };
                (
                    ScId(FIRST + n % self.zones()),
                    ScId(FIRST + n / self.zones() + beyond),
                )
            })
            .collect()
    }

    /// Writes the policy as a DSP document.
    pub fn dsp(self, to: &mut dyn Write) -> io::Result<()> {
        write!(
            to,
            "<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\">\n<contexts>\n"
        )?;
        for zone in 0..self.zones() {
            writeln!(to, "<context ScID=\"{}\" name=\"z{zone}\"/>", FIRST + zone)?;
        }
        write!(to, "</contexts>\n<rules>\n")?;
        for (source, target) in self.all() {
            writeln!(
                to,
                "<network_permission><source_ScID>{}</source_ScID><target_ScID>{}</target_ScID>\
                 <grant>send connect</grant></network_permission>",
                FIRST + source,
                FIRST + target
            )?;
        }
        write!(to, "</rules>\n</DSP>\n")
    }

    /// Writes a policy of the same pairs in the short form, with names, file rules and a set of ports.
    pub fn short_form(self, to: &mut dyn Write) -> io::Result<()> {
        writeln!(
            to,
            "<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\" files=\"confined\">"
        )?;
        writeln!(to, "<ports name=\"web\">80 443</ports>")?;
        for zone in 0..self.zones() {
            writeln!(
                to,
                "<zone name=\"z{zone}\" ScID=\"{}\"><workload unit=\"z{zone}.service\"/><files private=\"/srv/z{zone}\"/></zone>",
                FIRST + zone
            )?;
        }
        for (source, target) in self.all() {
            writeln!(
                to,
                "<allow from=\"z{source}\" to=\"z{target}\" tcp=\"web 22\"/>"
            )?;
        }
        writeln!(to, "</DSP>")
    }

    /// The DSP document with fewer permissions in one of each `every` pairs, starting with the first.
    pub fn with_changes(self, dsp: &[u8], every: usize) -> Vec<u8> {
        // How a rule of each form ends, before and after the change.
        const ENDS: [[&[u8]; 2]; 2] = [
            [
                b" connect</grant></network_permission>\n",
                b"</grant></network_permission>\n",
            ],
            [b" 22\"/>\n", b"\"/>\n"],
        ];
        let mut changed = Vec::with_capacity(dsp.len());
        let mut rules = 0;
        for line in dsp.split_inclusive(|byte| *byte == b'\n') {
            let rule = ENDS
                .iter()
                .find_map(|[old, new]| Some([line.strip_suffix(*old)?, new]));
            match rule.filter(|_| rules % every == 0) {
                Some(rule) => changed.extend(rule.concat()),
                None => changed.extend_from_slice(line),
            }
            rules += usize::from(rule.is_some());
        }
        changed
    }

    /// Builds the document's model without the parser, for more pairs than fit in a document. `one` is the model of the
    /// document with one pair.
    pub fn model(self, mut one: Policy) -> Policy {
        let Some(rule) = one.rules.first().cloned() else {
            return one;
        };
        one.rules = (1..)
            .zip(self.all())
            .map(|(id, (source, target))| {
                let mut rule = rule.clone();
                rule.id = id;
                let source = Zones::one(ScId(FIRST + source));
                let target = Zones::one(ScId(FIRST + target));
                let permissions = Permissions {
                    grant: NetworkPermission::Send.bit() | NetworkPermission::Connect.bit(),
                    deny: 0,
                };
                let ends = Ends::between(&source, &target);
                rule.body = Body::Permission(Permission::new(Class::Network, ends, permissions));
                rule
            })
            .collect();
        one
    }

    /// SELinux, in the language of `checkpolicy`.
    pub fn checkpolicy(self, to: &mut dyn Write) -> io::Result<()> {
        writeln!(
            to,
            "class socket\nsid kernel\nclass socket {{ create send recv connect }}"
        )?;
        for zone in 0..self.zones() {
            writeln!(to, "type z{zone};")?;
        }
        for (source, target) in self.all() {
            writeln!(to, "allow z{source} z{target}:socket {{ send connect }};")?;
        }
        write!(to, "role r;\nrole r types {{")?;
        for zone in 0..self.zones() {
            write!(to, " z{zone}")?;
        }
        writeln!(to, " }};\nuser u roles {{ r }};\nsid kernel u:r:z0")
    }

    /// SELinux, in the language of `secilc`.
    pub fn secilc(self, to: &mut dyn Write) -> io::Result<()> {
        writeln!(
            to,
            "(class socket (create send recv connect))\n(classorder (socket))\n(sid kernel)\n(sidorder (kernel))\n\
             (user u)\n(role r)\n(userrole u r)\n(category c0)\n(categoryorder (c0))\n(sensitivity s0)\n\
             (sensitivityorder (s0))\n(sensitivitycategory s0 (c0))\n(level low (s0))\n(level high (s0 (c0)))\n\
             (levelrange all (low high))\n(userlevel u low)\n(userrange u all)\n(sidcontext kernel (u r z0 all))"
        )?;
        for zone in 0..self.zones() {
            writeln!(to, "(type z{zone})\n(roletype r z{zone})")?;
        }
        for (source, target) in self.all() {
            writeln!(to, "(allow z{source} z{target} (socket (send connect)))")?;
        }
        Ok(())
    }

    /// nftables: a verdict map of pairs of addresses.
    pub fn nft(self, to: &mut dyn Write) -> io::Result<()> {
        let octets = |zone: u32| format!("{}.{}", zone >> 8, zone & 255);
        writeln!(
            to,
            "table ip bench {{\n map pairs {{ type ipv4_addr . ipv4_addr : verdict; elements = {{"
        )?;
        for (source, target) in self.all() {
            writeln!(
                to,
                "10.0.{} . 10.1.{} : accept,",
                octets(source),
                octets(target)
            )?;
        }
        writeln!(
            to,
            " }} }}\n chain in {{ type filter hook input priority 0; policy drop; ip saddr . ip daddr vmap @pairs; }}\n}}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsi_engine::image::Image;
    use dsi_engine::outside::Address;
    use dsi_engine::{Peer, Remote};
    use dsp_schema::CompileInput;

    fn parsed(pairs: Pairs) -> Policy {
        let mut text = Vec::new();
        pairs.dsp(&mut text).unwrap();
        Policy::parse("pairs.xml", &text).unwrap()
    }

    fn image(dsp: &Policy) -> Vec<u8> {
        let input = CompileInput {
            cluster_uuid: [1; 16],
            version: 1,
        };
        dsp.compile(&input).unwrap()
    }

    #[test]
    fn the_model_is_that_of_the_document() {
        for number in [1, 7, 1000] {
            let dsp = parsed(Pairs(number));
            assert_eq!(dsp.rules.len() as u32, number);
            let mut model = Pairs(number).model(parsed(Pairs(1)));
            model.source_sha256 = dsp.source_sha256;
            assert_eq!(image(&dsp), image(&model));
        }
    }

    #[test]
    fn the_requested_pairs_lose_permissions() {
        let mut text = Vec::new();
        Pairs(100).dsp(&mut text).unwrap();
        let changed = String::from_utf8(Pairs(100).with_changes(&text, 10)).unwrap();
        assert_eq!(changed.matches("<grant>send</grant>").count(), 10);
        assert_eq!(
            Policy::parse("changed.xml", changed.as_bytes())
                .unwrap()
                .rules
                .len(),
            100
        );
    }

    #[test]
    fn about_half_of_the_questions_are_of_pairs_that_may_talk() {
        let bytes = image(&parsed(Pairs(1000)));
        let image = Image::validate(&bytes).unwrap();
        let peer = |scid| Peer {
            scid,
            snid: dsi_engine::SnId::node(1).unwrap(),
        };
        let remote = Remote {
            address: Address(0, 1),
            port: 1,
            own_port: 1,
        };
        let permitted = Pairs(1000)
            .questions(1000)
            .into_iter()
            .filter(|(a, b)| {
                image
                    .policy()
                    .network_connect(peer(*a), peer(*b), &remote)
                    .permit
            })
            .count();
        assert!((400..600).contains(&permitted), "{permitted}");
    }
}
