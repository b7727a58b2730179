package testkit

// LossAlarm is in both errors that a follower logs about committed records: when it sets them
// aside, which raises a critical alert, and when it refuses to truncate them.
const LossAlarm = "committed records that its leader lacks"
