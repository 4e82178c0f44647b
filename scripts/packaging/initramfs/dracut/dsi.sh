#!/bin/sh
# dracut sources its hooks, so the boot script needs a process of its own.
/usr/libexec/dsi/00-dsi || die "dsi: the boot script failed"
