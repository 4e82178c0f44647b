# shellcheck shell=sh
# A request to the API server. curl starts much faster than kubectl on an emulated machine.
# usage: api.sh PATH [CURL_ARGUMENT...]
path=$1
shift
exec curl --silent --show-error --fail-with-body --insecure --http1.1 --header 'Authorization: Bearer test' \
  --header 'Content-Type: application/yaml' "$@" "https://10.77.0.1:6443$path"
