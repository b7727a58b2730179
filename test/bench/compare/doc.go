// Package compare benchmarks Karst against other programs, such as Apache Kafka, in the same run.
// Its tests need the build tag compare and an idle machine; see make compare.
//
// Tests run in the order of their file names. Those that time the creation of partitions come
// before those that delete many, because ext4 creates files slowly after that.
package compare
