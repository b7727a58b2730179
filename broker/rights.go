package broker

import (
	"fmt"

	"github.com/karstlog/karst/security/acl"
)

// apiPermissions holds an API's name in the audit log and the permissions that a request needs.
type apiRights struct {
	name  string
	needs rightSet
}

// permissionSet holds the required operation for each type of resource that a request names.
type rightSet map[acl.ResourceType]acl.Operation

// permissions has a row for every API on a client listener. Each handler enforces its own row,
// because every API reports a refusal in its own way; TestRights verifies that at every version.
// Guard.PrivateAPIs enforces the rows from 10000 on. A comment amends the row below it.
var rights = map[int16]apiRights{
	0: {"Produce", rightSet{acl.Topic: acl.Write, acl.TransactionalID: acl.Write}},
	1: {"Fetch", rightSet{acl.Topic: acl.Read}},
	2: {"ListOffsets", rightSet{acl.Topic: acl.Describe}},
	// Auto-creating a topic needs the same permission as CreateTopics.
	3: {"Metadata", rightSet{acl.Topic: acl.Describe}},
	8: {"OffsetCommit", rightSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	9: {"OffsetFetch", rightSet{acl.Group: acl.Describe, acl.Topic: acl.Describe}},
	// Other key types need Describe on the transactional id, or ClusterAction.
	10: {"FindCoordinator", rightSet{acl.Group: acl.Describe}},
	11: {"JoinGroup", rightSet{acl.Group: acl.Read}},
	12: {"Heartbeat", rightSet{acl.Group: acl.Read}},
	13: {"LeaveGroup", rightSet{acl.Group: acl.Read}},
	14: {"SyncGroup", rightSet{acl.Group: acl.Read}},
	15: {"DescribeGroups", rightSet{acl.Group: acl.Describe}},
	// Lists the groups that the caller may describe, or all with Describe on the cluster.
	16: {"ListGroups", nil},
	17: {"SaslHandshake", nil},
	// Create on the cluster is accepted instead.
	19: {"CreateTopics", rightSet{acl.Topic: acl.Create}},
	20: {"DeleteTopics", rightSet{acl.Topic: acl.Delete}},
	21: {"DeleteRecords", rightSet{acl.Topic: acl.Delete}},
	// Without a transactional id it needs IdempotentWrite, or Write on any topic.
	22: {"InitProducerId", rightSet{acl.TransactionalID: acl.Write}},
	// ClusterAction is accepted instead.
	23: {"OffsetForLeaderEpoch", rightSet{acl.Topic: acl.Describe}},
	// From version 4 on it needs ClusterAction instead.
	24: {"AddPartitionsToTxn", rightSet{acl.TransactionalID: acl.Write, acl.Topic: acl.Write}},
	25: {"AddOffsetsToTxn", rightSet{acl.TransactionalID: acl.Write, acl.Group: acl.Read}},
	26: {"EndTxn", rightSet{acl.TransactionalID: acl.Write}},
	// ClusterAction is accepted instead.
	27: {"WriteTxnMarkers", rightSet{acl.Cluster: acl.Alter}},
	28: {"TxnOffsetCommit", rightSet{acl.TransactionalID: acl.Write, acl.Group: acl.Read, acl.Topic: acl.Read}},
	29: {"DescribeAcls", rightSet{acl.Cluster: acl.Describe}},
	30: {"CreateAcls", rightSet{acl.Cluster: acl.Alter}},
	31: {"DeleteAcls", rightSet{acl.Cluster: acl.Alter}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster.
	32: {"DescribeConfigs", rightSet{acl.Topic: acl.DescribeConfigs}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster.
	33: {"AlterConfigs", rightSet{acl.Topic: acl.AlterConfigs}},
	34: {"AlterReplicaLogDirs", rightSet{acl.Cluster: acl.Alter}},
	35: {"DescribeLogDirs", rightSet{acl.Cluster: acl.Describe}},
	36: {"SaslAuthenticate", nil},
	37: {"CreatePartitions", rightSet{acl.Topic: acl.Alter}},
	// A token for another owner needs CreateTokens on that user.
	38: {"CreateDelegationToken", nil},
	// Only the token's owner and renewers may renew it.
	39: {"RenewDelegationToken", nil},
	// The token's owner and renewers may expire it. Others need Alter on the cluster.
	40: {"ExpireDelegationToken", nil},
	// Lists the caller's own tokens. Other tokens need Describe or DescribeTokens.
	41: {"DescribeDelegationToken", nil},
	42: {"DeleteGroups", rightSet{acl.Group: acl.Delete}},
	43: {"ElectLeaders", rightSet{acl.Cluster: acl.Alter}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster.
	44: {"IncrementalAlterConfigs", rightSet{acl.Topic: acl.AlterConfigs}},
	45: {"AlterPartitionReassignments", rightSet{acl.Cluster: acl.Alter}},
	46: {"ListPartitionReassignments", rightSet{acl.Cluster: acl.Describe}},
	47: {"OffsetDelete", rightSet{acl.Group: acl.Delete, acl.Topic: acl.Read}},
	48: {"DescribeClientQuotas", rightSet{acl.Cluster: acl.DescribeConfigs}},
	49: {"AlterClientQuotas", rightSet{acl.Cluster: acl.AlterConfigs}},
	50: {"DescribeUserScramCredentials", rightSet{acl.Cluster: acl.Describe}},
	51: {"AlterUserScramCredentials", rightSet{acl.Cluster: acl.Alter}},
	55: {"DescribeQuorum", rightSet{acl.Cluster: acl.Describe}},
	57: {"UpdateFeatures", rightSet{acl.Cluster: acl.Alter}},
	60: {"DescribeCluster", nil},
	61: {"DescribeProducers", rightSet{acl.Topic: acl.Read}},
	64: {"UnregisterBroker", rightSet{acl.Cluster: acl.Alter}},
	65: {"DescribeTransactions", rightSet{acl.TransactionalID: acl.Describe}},
	// Lists the transactional ids that the caller may describe.
	66: {"ListTransactions", nil},
	68: {"ConsumerGroupHeartbeat", rightSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the assigned topics.
	69: {"ConsumerGroupDescribe", rightSet{acl.Group: acl.Describe}},
	71: {"GetTelemetrySubscriptions", nil},
	72: {"PushTelemetry", nil},
	74: {"ListConfigResources", rightSet{acl.Cluster: acl.DescribeConfigs}},
	75: {"DescribeTopicPartitions", rightSet{acl.Topic: acl.Describe}},
	76: {"ShareGroupHeartbeat", rightSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the assigned topics.
	77: {"ShareGroupDescribe", rightSet{acl.Group: acl.Describe}},
	78: {"ShareFetch", rightSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	79: {"ShareAcknowledge", rightSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	83: {"InitializeShareGroupState", rightSet{acl.Cluster: acl.ClusterAction}},
	84: {"ReadShareGroupState", rightSet{acl.Cluster: acl.ClusterAction}},
	85: {"WriteShareGroupState", rightSet{acl.Cluster: acl.ClusterAction}},
	86: {"DeleteShareGroupState", rightSet{acl.Cluster: acl.ClusterAction}},
	87: {"ReadShareGroupStateSummary", rightSet{acl.Cluster: acl.ClusterAction}},
	// Creating internal topics needs the same permission as CreateTopics.
	88: {"StreamsGroupHeartbeat", rightSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the topology's topics.
	89: {"StreamsGroupDescribe", rightSet{acl.Group: acl.Describe}},
	90: {"DescribeShareGroupOffsets", rightSet{acl.Group: acl.Describe, acl.Topic: acl.Describe}},
	91: {"AlterShareGroupOffsets", rightSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	92: {"DeleteShareGroupOffsets", rightSet{acl.Group: acl.Delete, acl.Topic: acl.Read}},
	93: {"StreamsGroupTopologyDescriptionUpdate", rightSet{acl.Group: acl.Read}},

	10000: {"KarstDescribeCluster", rightSet{acl.Cluster: acl.Describe}},
	10001: {"KarstDescribeNode", rightSet{acl.Cluster: acl.Describe}},
	10002: {"KarstDrain", rightSet{acl.Cluster: acl.Alter}},
	10003: {"KarstDecommission", rightSet{acl.Cluster: acl.Alter}},
	10004: {"KarstRemove", rightSet{acl.Cluster: acl.Alter}},
	10005: {"KarstTransferRaft", rightSet{acl.Cluster: acl.Alter}},
	10006: {"KarstDescribeLogs", rightSet{acl.Cluster: acl.Describe}},
	10010: {"KarstStartMoves", rightSet{acl.Cluster: acl.Alter}},
	10011: {"KarstDescribeBalance", rightSet{acl.Cluster: acl.Describe}},
	10012: {"KarstPrune", rightSet{acl.Cluster: acl.Alter}},
	10020: {"KarstDescribeGroups", rightSet{acl.Cluster: acl.Describe}},
	10030: {"KarstCheckAcl", rightSet{acl.Cluster: acl.Describe}},
	10044: {"KarstGroupLags", rightSet{acl.Cluster: acl.Describe}},
	10050: {"KarstRevoke", rightSet{acl.Cluster: acl.Alter}},
	10060: {"KarstDescribeMirrors", rightSet{acl.Cluster: acl.Describe}},
	10061: {"KarstCreateMirror", rightSet{acl.Cluster: acl.Alter}},
	10062: {"KarstChangeMirror", rightSet{acl.Cluster: acl.Alter}},
	10063: {"KarstMirrorBack", rightSet{acl.Cluster: acl.Alter}},
	10070: {"KarstDescribeArchive", rightSet{acl.Cluster: acl.Describe}},
	10071: {"KarstCheckStore", rightSet{acl.Cluster: acl.Alter}},
	10072: {"KarstClaimStore", rightSet{acl.Cluster: acl.Alter}},
	10073: {"KarstListBackups", rightSet{acl.Cluster: acl.Describe}},
	10074: {"KarstCreateBackup", rightSet{acl.Cluster: acl.Alter}},
	10075: {"KarstVerifyBackup", rightSet{acl.Cluster: acl.Alter}},
	10076: {"KarstDeleteBackup", rightSet{acl.Cluster: acl.Alter}},
	10077: {"KarstStartRestore", rightSet{acl.Cluster: acl.Alter}},
	10078: {"KarstCancelRestore", rightSet{acl.Cluster: acl.Alter}},
	// The registry checks permissions on the topics of the subjects.
	10080: {"KarstSchemas", nil},
}

// mustHavePermissions returns the permissions of an API that is being registered. It panics if the
// table has no row for the API.
func mustHaveRights(key int16) rightSet {
	row, ok := rights[key]
	if !ok {
		panic(fmt.Sprintf("broker: API %d has no row in the rights table", key))
	}
	return row.needs
}
