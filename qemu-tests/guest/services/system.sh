# What every machine gets: settings for an emulated processor and for a test that reads the kernel's log.
mkdir -p /etc/systemd/system.conf.d /etc/modprobe.d
printf '[Manager]\nDefaultTimeoutStartSec=600\nDefaultTimeoutStopSec=600\n' >/etc/systemd/system.conf.d/slow.conf
echo 'options dsm log_lines=1000000' >/etc/modprobe.d/log-every-denial.conf
