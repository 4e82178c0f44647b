# shellcheck shell=sh
# Exports two directories of one file system by NFS. The first has another file system mounted in it.
mkdir -p /srv/nfs
mount -t tmpfs none /srv/nfs
mkdir -m 777 /srv/nfs/a /srv/nfs/b /srv/nfs/a/sub
mount -t tmpfs none /srv/nfs/a/sub
# The overlay that is the root file system cannot be exported, so version 4 gets a root with the same paths.
mkdir -p /srv/v4
mount -t tmpfs none /srv/v4
mkdir -p /srv/v4/srv/nfs
mount --rbind /srv/nfs /srv/v4/srv/nfs
options=rw,no_root_squash,no_subtree_check,crossmnt
cat >>/etc/exports <<END
/srv/nfs *($options,fsid=1)
/srv/nfs/a/sub *($options,fsid=2)
/srv/v4 *($options,fsid=0)
/srv/v4/srv/nfs *($options,fsid=3)
/srv/v4/srv/nfs/a/sub *($options,fsid=4)
END
systemctl start nfs-server
