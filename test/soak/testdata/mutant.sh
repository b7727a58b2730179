#!/bin/sh
# A faulty kctl. The name under which it is invoked selects the fault. The correct binary is `real`,
# in the same directory.
name=${0##*/}
real=${0%/*}/real
case "$name $*" in
  "never-compacts serve "*) exec "$real" "$@" --set log.cleaner.enable=false ;;
  "keeps-impaired-leaders serve "*) exec "$real" "$@" --set karst.impaired.avoid.enable=false ;;
  "never-notifies serve "*) exec "$real" "$@" --set karst.notify.after.ms=3600000 ;;
  "notifies-immediately serve "*) exec "$real" "$@" --set karst.notify.after.ms=0 --set karst.findings.interval.ms=1000 ;;
  "starts-only-once serve "*) [ ! -e "$3" ] || exit 1 ;;
  "trims-another-topic-too topic trim "*) "$real" topic trim notes --before-offset 0:1 --yes ;;
  "grants-too-much acl create "*) "$real" acl create --allow guest --op read --group billing ;;
  "never-waits cluster health --wait "*) exit 0 ;;
  "doctor-finds-nothing doctor "*) exec echo '[]' ;;
  "doctor-always-warns doctor "*) exec echo '[{"id": "dir-full", "severity": "warning", "fix": "wait"}]' ;;
  "always-healthy cluster health") exit 0 ;;
  "always-caught-up mirror status "*" --wait "*) exit 0 ;;
  "always-equal mirror verify "*) exec echo '[]' ;;
  "calls-old-backup-new backup create "*) exec "$real" backup list -o json ;;
  "has-no-$1-$2 "*) exec "$real" "$1" no-such-verb ;;
  "ignores-$1-$2 "*) exit 0 ;;
  mutant-*) export KARST_TEST_MUTANT="${name#mutant-}" && real=${0%/*}/mutants ;;
esac
exec "$real" "$@"
