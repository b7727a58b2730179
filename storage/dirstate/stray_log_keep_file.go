package dirstate

// KeepStrayLogFile protects the stray log whose directory contains it from deletion, because that log may
// be the last copy of its records. It is written by an import from Kafka, and when a partition
// loses records.
const KeepStrayLogFile = "karst.keep"
