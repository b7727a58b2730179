#!/bin/bash
# Breaks one rule at a time on purpose (build tag mutant, KARST_MUTANT) and demands that a test notices: a mutant that
# survives fails the run. Each line at the end: mutant, package, tests of which one must fail.
set -u
cd "$(dirname "$0")/.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
caught=0 survived=0
declare -A passes # tests that have passed without a mutant
check() { # check MUTANT PACKAGE TESTS
  local binary=$dir/${2//\//_}.test
  touch "$dir/began"
  [ -x "$binary" ] || go test -c -tags mutant -o "$binary" "$2" || { survived=$((survived + 1)); return; }
  [ -n "${passes["$2 $3"]:-}" ] || ! (cd "$2" && "$binary" -test.run "$3" >"$dir/out" 2>&1) || passes["$2 $3"]=yes
  if [ -z "${passes["$2 $3"]:-}" ]; then
    echo "$1: the tests fail without the mutant"; tail -n 20 "$dir/out"; survived=$((survived + 1))
  elif (cd "$2" && KARST_MUTANT=$1 "$binary" -test.failfast -test.run "$3" >"$dir/out" 2>&1); then
    echo "$1 survived $2 $3"; survived=$((survived + 1))
  elif grep -qE '^ *--- FAIL|^panic: ' "$dir/out"; then
    echo "$1 caught by $(grep -oE -- '--- FAIL: [A-Za-z0-9_/]+' "$dir/out" | head -n 1)"; caught=$((caught + 1))
  else
    echo "$1: the run broke instead of failing"; tail -n 20 "$dir/out"; survived=$((survived + 1))
  fi
  # What a property test writes down of a failure that was wanted is of no use to the next run.
  find "$2/testdata/rapid" -type f -newer "$dir/began" -delete 2>/dev/null
  find "$2/testdata/rapid" -type d -empty -delete 2>/dev/null
}
check M1 ./cluster/replica 'TestWithFsync'
check M1 ./internal/sim 'TestSimulation'
check M2 ./storage 'TestWhatWasToldSyncedSurvivesThePowerCut'
check M3 ./group 'Test'
check M3 ./group/coordinator 'TestCommitIsAnsweredAndShownAfterTheHighWatermark'
check M4 ./internal/sim 'TestSimulation'
check M5 ./internal/sim 'TestLeadersDieWhileTheInSyncSetChanges'
check M6 ./internal/sim 'TestLostDisks'
check M12 ./internal/sim 'TestSimulation'
check M13 ./internal/sim 'TestLastReplicaStanding'
check M8 ./txn 'TestSimulation'
check M9 ./txn 'TestSimulation'
check M11 ./txn 'TestSimulation'
check M14 ./txn 'TestSimulation'
check M7 ./storage/commitlog 'Damage|Flip|TestRecovery'
check M8 ./storage/commitlog 'Producer|Duplicate|Snapshot'
check M10 ./group 'Test'
check M10 ./group/coordinator 'TestCommitOfAnOldGenerationIsRefused'
check M15 ./storage/commitlog 'TestTombstonesStay|TestCleanKeepsTheLast|TestCompactionShows'
check M16 ./protocol 'TestParkedRequestKeepsItsBytes'
check M20 ./cluster/partition 'TestFollowerDecides'
check M21 ./cluster/partition 'TestLeader'
check M22 ./internal/sim 'TestDamagedReplica'
check M23 ./cluster/partition 'TestLeader'
check M24 ./internal/sim 'TestDeafLeaders'
check M25 ./internal/sim 'TestDeafLeaders'
check M26 ./cluster/partition 'TestUnverifiedLeaderDropsItsOwnAppendsOnce'
check M27 ./node 'TestAnyDoubtVoidsTheProof'
check M28 ./cluster/partition 'TestLeader'
check M35 ./internal/sim 'TestFailedSyncs'
check M30 ./storage/commitlog 'TestWhatRecoveryMayCut'
check M31 ./storage 'TestMissingDataIsReportedAndRepaired'
check M32 ./storage 'TestMissingDataIsReportedAndRepaired'
check M33 ./storage 'TestMissingDataIsReportedAndRepaired'
check M34 ./storage 'TestDoubtsLastUntilTheStartIsConfirmed'
check M35 ./storage 'TestRestartAfterAFailedSyncReadsTheDisk'
check M36 ./storage/commitlog 'TestWhatRecoveryMayCut'
check M37 ./storage 'TestRemovalOnPurposeIsNoDamage'
check M38 ./storage 'TestMissingDataIsReportedAndRepaired'
check M39 ./storage 'TestNamesThatDifferInCaseShareNoDirectory'
check M40 ./cluster/quorum 'TestCommandAboveTheLevelIsNotProposed'
check M41 ./cluster/controller 'TestLevelFollowsTheLowestMember'
check M42 ./cluster/controller 'TestOlderBrokersAreAdmitted'
check M43 ./cluster/controller 'TestBrokerThatCannotWrite'
check M44 ./cluster/controller 'TestUnservableLog'
check M45 ./cluster/controller 'TestUsersCannotChangeTheLevel'
check M46 ./cluster/quorum 'TestFollowerCatchesUpWhenTheAppend'
check M50 ./broker 'TestClientsCannotDestroyCommittedOffsets'
check M51 ./broker 'TestUnconfirmedCoordinatorRefusesGroupCalls'
check M52 ./broker 'TestLaterCommitWinsOverAnEarlierTransaction'
check M53 ./txn/coordinator 'TestStaleCoordinatorDoesNotDescribeFromMemory'
check M54 ./group/coordinator 'TestClockJumpExpiresNoOffsets'
check M65 ./broker 'TestRights'
check M66 ./broker 'TestRevokedRightStopsFetchSession'
check M67 ./broker 'TestAutoCreationNeedsCreate'
check M70 ./security/quota 'TestPrecedence|TestGreedy'
check M71 ./security/quota 'TestConsumersShare'
check M72 ./broker 'TestDelegationTokenLifecycle'
check M73 ./node/kraft 'TestEverySnapshot'
check M55 ./broker 'TestClientsCannotDestroyCommittedOffsets'
for m in 80 81 84 85 86 87 89; do check M$m ./group/consumer 'TestSimulation'; done
check M82 ./group/consumer 'TestFencing'
check M83 ./group/consumer 'TestFencing'
check M88 ./group/consumer 'TestUpgradeInTheMiddle'
for m in 90 91 92 93 94 95 96 97 98; do check M$m ./group/share 'TestSimulation$'; done
check M99 ./group/share 'TestAddedPartitionsAreReadFromTheirBeginning'
for n in 108 109; do check M$n ./storage/commitlog 'TestCrashAtEveryOperationOfAPaddedLog'; done
check M110 ./storage/commitlog 'TestCrashAtEveryStepOfASync'
for n in 100 101 102 103 105 106 107; do check M$n ./group/streams 'TestSimulation'; done
check M104 ./group/streams 'TestTopologyChanges'
echo "$caught passed, $survived failed"
[ "$survived" -eq 0 ]
