package testkit

// LossAlarm is in both errors that a follower logs about committed records: when it truncates them,
// which raises a critical alert, and when it refuses to.
const LossAlarm = "committed records that its leader lacks"
