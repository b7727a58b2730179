#!/bin/sh
# Three brokers on this machine, in the directory $DIR (default ./karst-cluster), until Ctrl-C. BASE is the first port.
set -eu
kctl=${KCTL:-./bin/kctl}
dir=${DIR:-./karst-cluster}
base=${BASE:-9092}
host=127.0.0.1
mkdir -p "$dir"

client() { echo $((base + ($1 - 1) * 100)); }
cluster() { echo $((base + ($1 - 1) * 100 + 1)); }
http() { echo $((base + ($1 - 1) * 100 + 2)); }
gossip() { echo $((base + ($1 - 1) * 100 + 3)); }

seeds=$host:$(gossip 1),$host:$(gossip 2),$host:$(gossip 3)
pids=
stop() {
	trap - INT TERM EXIT
	# shellcheck disable=SC2086
	kill $pids 2>/dev/null || true
	wait
}
trap stop INT TERM EXIT
for n in 1 2 3; do
	"$kctl" serve --id $n --data "$dir/$n" --listen $host:"$(client $n)" --http-addr $host:"$(http $n)" \
		--cluster-addr $host:"$(cluster $n)" --gossip-addr $host:"$(gossip $n)" \
		--bootstrap-expect 3 --join "$seeds" >"$dir/$n.out" 2>"$dir/$n.log" &
	pids="$pids $!"
	eval "pid$n=$!"
done

# report_exit prints which broker has exited and why, and fails if all are running.
report_exit() {
	for n in 1 2 3; do
		eval "pid=\$pid$n"
		kill -0 "$pid" 2>/dev/null && continue
		why=$(sed -n 's/^error: //p' "$dir/$n.log" | tail -n 1)
		echo "broker $n has exited: ${why:-see $dir/$n.log}" >&2
		return 0
	done
	return 1
}

all=$host:$(client 1),$host:$(client 2),$host:$(client 3)
deadline=$(($(date +%s) + ${PATIENCE:-60}))
until "$kctl" cluster health --wait --brokers 3 --timeout 2s -b "$all" --profile - >/dev/null 2>&1; do
	! report_exit || exit 1
	if [ "$(date +%s)" -ge $deadline ]; then
		echo "the cluster did not form; the brokers' logs are $dir/*.log" >&2
		"$kctl" cluster health -b "$all" --profile - >&2 || true
		exit 1
	fi
done
! report_exit || exit 1
cat <<END
three brokers run: $all
  console   http://$host:$(http 1)/
  logs      $dir/1.log $dir/2.log $dir/3.log

Try these commands in another terminal. They kill broker 2, and show that no record is lost:
  $kctl cluster status -b $all --profile -
  $kctl topic create t -p 6 -b $all --profile -
  seq -f %g:paid 1000 | $kctl produce t --parse '%k:%v\\n' -b $all --profile -
  $kctl consume t -s start --exit -o value -b $all --profile - | wc -l
  kill -9 $pid2
  $kctl consume t -s start --exit -o value -b $all --profile - | wc -l
  $kctl cluster status -b $all --profile -

Press Ctrl-C to stop the brokers. Their data remains in $dir.
END
wait
