package storage

import (
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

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

type (
	CoordinatorEpochError   = producer.CoordinatorEpochError
	OutOfOrderSequenceError = producer.OutOfOrderSequenceError
	ProducerEpochError      = producer.ProducerEpochError
	ProducerInfo            = producer.ProducerInfo
	TxnGuard                = producer.TxnGuard
	TxnMovedError           = producer.TxnMovedError
	TxnStateError           = producer.TxnStateError
)
