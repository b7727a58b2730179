package storage

import "github.com/karstlog/karst/storage/files"

type (
	AbortedTxn        = files.AbortedTxn
	CorruptError      = files.CorruptError
	EpochStart        = files.EpochStart
	FullError         = files.FullError
	MetaProperties    = files.MetaProperties
	OfflineError      = files.OfflineError
	PartitionMetadata = files.PartitionMetadata
)

var (
	ReadCheckpoint        = files.ReadCheckpoint
	ReadEpochFile         = files.ReadEpochFile
	ReadMetaProperties    = files.ReadMetaProperties
	ReadPartitionMetadata = files.ReadPartitionMetadata
)

type (
	StallError     = files.StallError
	TopicPartition = files.TopicPartition
)

var (
	WriteCheckpoint        = files.WriteCheckpoint
	WriteEpochFile         = files.WriteEpochFile
	WriteMetaProperties    = files.WriteMetaProperties
	WritePartitionMetadata = files.WritePartitionMetadata
)
