//! The store of a server that is not running: lists the other servers, and continues without them.

use std::path::Path;

use dsi_transport::address::ServerAddress;

use super::disk::Disk;
use crate::error::StoreError;
use crate::state::servers::Server;

/// The store of a server that is not running, opened exclusively.
pub struct Stopped(Disk);

/// The members of the Raft group other than the stopped server.
#[derive(Debug, Default)]
pub struct Others {
    /// Every member of the Raft group except this server.
    pub servers: Vec<Server>,
    /// The voters' addresses; none stands for this server. During a membership change there are two sets of voters, and
    /// each needs a majority.
    voters: Vec<Vec<Option<ServerAddress>>>,
}

impl Others {
    /// Whether the servers at these addresses make a majority of the voters together with this one.
    pub fn suffice(&self, there: &[ServerAddress]) -> bool {
        let is_there = |voter: &&Option<ServerAddress>| match voter {
            Some(address) => there.contains(address),
            None => true,
        };
        let most = |set: &Vec<_>| set.iter().filter(is_there).count() > set.len() / 2;
        self.voters.iter().all(most)
    }
}

impl Stopped {
    /// Opens the store of a stopped server.
    ///
    /// # Errors
    /// The store is missing or cannot be used, for example because its server is running.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let disk = Disk::open(path, None)?;
        match disk.is_arbiters() {
            false => Ok(Self(disk)),
            true => Err(StoreError::Arbiter {
                path: path.to_owned(),
            }),
        }
    }

    /// The other servers, according to the newest membership in this server's log.
    ///
    /// # Errors
    /// The store is damaged.
    pub fn others(&self) -> Result<Others, StoreError> {
        let membership = self.0.newest_membership()?;
        let own = self.0.own();
        let others = membership.nodes().filter(|(id, _)| **id != own);
        let address = |id: &u64| {
            let server = membership.get_node(id).cloned().flatten()?;
            (*id != own).then_some(server.address)
        };
        let sets = membership.get_joint_config().iter();
        Ok(Others {
            servers: others.filter_map(|(_, server)| server.clone()).collect(),
            voters: sets.map(|set| set.iter().map(address).collect()).collect(),
        })
    }

    /// Makes this server the only one of its cluster. It keeps every entry of its log, committed or not.
    ///
    /// # Errors
    /// The store cannot be used, or has not received the cluster state yet.
    pub fn stand_alone(&self) -> Result<Server, StoreError> {
        self.0.stand_alone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_is_needed_in_each_set_of_voters() {
        let at = |name: &str| name.parse::<ServerAddress>().unwrap();
        let [b, c, d] = ["b", "c", "d"].map(at);
        let others = |voters: &[&[Option<&ServerAddress>]]| Others {
            servers: Vec::new(),
            voters: voters
                .iter()
                .map(|set| set.iter().map(|one| one.cloned()).collect())
                .collect(),
        };
        let three = others(&[&[None, Some(&b), Some(&c)]]);
        assert!(three.suffice(std::slice::from_ref(&b)));
        assert!(!three.suffice(&[]) && !three.suffice(std::slice::from_ref(&d)));
        // This server is a standby, so it does not count toward the majority.
        let stands_by = others(&[&[Some(&b)]]);
        assert!(stands_by.suffice(std::slice::from_ref(&b)) && !stands_by.suffice(&[]));
        let change = others(&[&[None, Some(&b), Some(&c)], &[Some(&c), Some(&d), Some(&b)]]);
        assert!(!change.suffice(std::slice::from_ref(&b)));
        assert!(change.suffice(&[b, c]));
    }
}
