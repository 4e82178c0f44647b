# shellcheck shell=sh
# Gives the machine the firmware variables of a new computer, Secure Boot with Microsoft's keys, and enrols the operator's
# certificate as a machine owner key, as `mokutil --import` and MokManager would.
cd /opt/firmware || exit
virt-fw-vars --loglevel warning --input usr/share/OVMF/OVMF_VARS_4M.ms.fd --output variables.fd \
  --add-mok 605dab50-e046-4300-abb6-3dd810dd8b23 /root/signing.pem
