# shellcheck shell=bash
# The functions that the init container of Bitnami's chart expects in /opt/bitnami/scripts/libkafka.sh.
: "${KAFKA_CONF_FILE:=/opt/bitnami/kafka/config/server.properties}"

info() { echo "$*" >&2; }
warn() { echo "warning: $*" >&2; }
error() { echo "error: $*" >&2; }

is_boolean_yes() { [[ ${1,,} =~ ^(1|yes|true)$ ]]; }

# retry_while COMMAND [TRIES [SECONDS]] runs the command until it succeeds.
retry_while() {
  for _ in $(seq "${2:-12}"); do
    $1 && return
    sleep "${3:-5}"
  done
  return 1
}

# replace_in_file FILE REGEXP REPLACEMENT
replace_in_file() { sed -i -E $'s\001'"$2"$'\001'"$3"$'\001g' "$1"; }

# kafka_common_conf_set FILE NAME VALUE appends a setting; the last one of a name counts.
kafka_common_conf_set() { printf '\n%s=%s\n' "$2" "$3" >>"$1"; }
kafka_server_conf_set() { kafka_common_conf_set "$KAFKA_CONF_FILE" "$@"; }
