#!/bin/bash
# Starts a broker, or three as one cluster, and runs external test suites against it:
#   [REPLICAS=3] [SECURITY=off] [ONLY=regexp of check names] scripts/suites.sh DIR [SUITE...]
# Unless SECURITY=off, the brokers have an authorizer, SASL listeners and the users that the suites expect.
# A check that fails must be listed in test/interop/open-checks.txt, with the missing capability.
# Any other failure fails the run.
set -u
cd "$(dirname "$0")/.."
SUITES=$(cd "$1" && pwd); shift
[ $# -gt 0 ] || set -- cases.sh hostile.py kcat.sh
KCTL=${KCTL:-$PWD/bin/kctl}
OPEN=$PWD/test/interop/open-checks.txt
DIR=$(mktemp -d)
PORT=${PORT:-29092}
export REPLICAS=${REPLICAS:-1}
pids=()
stop() { [ ${#pids[@]} -eq 0 ] || { kill "${pids[@]}" 2>/dev/null; wait "${pids[@]}" 2>/dev/null; pids=(); }; }
trap 'stop; rm -rf "$DIR"' EXIT

at() { echo "127.0.0.1:$((PORT + ($1 - 1) * 10 + $2))"; } # at BROKER PORT: 0 clients, 1 HTTP, 2 cluster, 3 gossip, 4 SASL, 5 OAuth
secured() { [ "${SECURITY:-on}" != off ]; }

# start NODE [FLAG...]
start() {
  local n=$1; shift
  if secured; then
    set -- "$@" --listen "SASL://$(at "$n" 4),OAUTH://$(at "$n" 5)" \
      --set listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,OAUTH:SASL_PLAINTEXT \
      --set listener.name.oauth.sasl.enabled.mechanisms=OAUTHBEARER --set karst.sasl.oauthbearer.unsecured=true \
      --set authorizer.class.name=karst --set 'super.users=User:ANONYMOUS;User:admin' --set allow.everyone.if.no.acl.found=true \
      --set delegation.token.secret.key=suites
  fi
  "$KCTL" serve --id "$n" --data "$DIR/data$n" --listen "$(at "$n" 0)" --http-addr "$(at "$n" 1)" "$@" --set num.partitions=4 \
    --set group.share.delivery.count.limit=10 \
    --set offsets.topic.num.partitions=4 --set group.initial.rebalance.delay.ms=0 --set group.min.session.timeout.ms=1000 >"$DIR/log$n" 2>&1 &
  pids+=($!)
}

BOOTSTRAP=$(at 1 0)
if [ "$REPLICAS" = 1 ]; then
  start 1
else
  for n in $(seq 2 "$REPLICAS"); do BOOTSTRAP=$BOOTSTRAP,$(at "$n" 0); done
  for n in $(seq "$REPLICAS"); do
    start "$n" --cluster-addr "$(at "$n" 2)" --gossip-addr "$(at "$n" 3)" --bootstrap-expect "$REPLICAS" --join "$(at 1 3),$(at 2 3)"
  done
fi
"$KCTL" cluster health --wait --brokers "$REPLICAS" --timeout 60s -b "$BOOTSTRAP" >"$DIR/health" 2>&1 || { cat "$DIR/health" "$DIR"/log*; exit 1; }
# The suites do not retry COORDINATOR_LOAD_IN_PROGRESS, which Karst, like Kafka, returns while it loads a new
# __consumer_offsets. A Metadata request creates that topic, and `group list` waits until it is loaded.
tries=0
until kcat -b "$BOOTSTRAP" -L -t __consumer_offsets -X allow.auto.create.topics=true | grep -q 'partition 3, leader [0-9]'; do
  ((++tries < 300)) || { echo "__consumer_offsets was not created"; exit 1; }
  sleep 0.1
done
"$KCTL" group list -b "$BOOTSTRAP" >/dev/null || exit 1
REGISTRY=$(for n in $(seq "$REPLICAS"); do echo "http://$(at "$n" 1)/registry"; done | paste -sd,)
export BOOTSTRAP REGISTRY SERVER_PID=${pids[0]}
if secured; then
  export SASL_BOOTSTRAP=$(at 1 4) OAUTH_BOOTSTRAP=$(at 1 5)
  for user in admin alice; do
    "$KCTL" user create $user --password-file <(echo $user-secret) -b "$BOOTSTRAP" >/dev/null || exit 1
  done
fi

known() { grep -qxE -f <(sed 's/[[:space:]]*#.*//; /^$/d' "$OPEN") <<<"$1"; }
passed=0 failed=0 open=0
for suite in "$@"; do
  case $suite in *.py) run=(python3 "$SUITES/$suite") ;; *) run=("$SUITES/$suite") ;; esac
  echo "== $suite"
  # This suite has a part that fills the topic _schemas as another registry would.
  if [ "$suite" = schema-registry.sh ]; then
    FRESH=1 "${run[@]}" && "$KCTL" topic delete _schemas --yes -b "$BOOTSTRAP" >/dev/null || failed=$((failed + 1))
  fi
  "${run[@]}" ${ONLY:+"$ONLY"} >"$DIR/out" 2>&1
  closing=$(tail -n 1 "$DIR/out")
  [[ $closing =~ ([0-9]+)\ passed ]] || { tail -n 20 "$DIR/out"; echo "$suite did not end with its closing line"; failed=$((failed + 1)); continue; }
  passed=$((passed + BASH_REMATCH[1]))
  while IFS= read -r line; do
    name=${line#failed: }; name=${name#failed (as Apache Kafka does): }; name=${name%%: *}
    if known "$suite $name" || { [ "$REPLICAS" -gt 1 ] && known "several: $suite $name"; }; then
      open=$((open + 1))
    else
      failed=$((failed + 1)); echo "$line"
    fi
  done < <(grep -E '^failed[ :(]' "$DIR/out")
  echo "$suite: $closing"
  for n in $(seq "$REPLICAS"); do
    kill -0 "${pids[n - 1]}" 2>/dev/null || { echo "broker $n ended during $suite"; tail -n 50 "$DIR/log$n"; exit 1; }
  done
done
echo "$open checks wait for later capabilities (test/interop/open-checks.txt)"
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
