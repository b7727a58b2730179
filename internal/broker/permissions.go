package broker

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
)

// apiPermissions holds an API's name in the audit log and the permissions that a request needs.
type apiPermissions struct {
	name  string
	needs permissionSet
}

// permissionSet holds the required operation for each type of resource that a request names.
type permissionSet map[acl.ResourceType]acl.Operation

// permissions has a row for every API on a client listener. Each handler enforces its own row,
// because every API reports a denial in its own way; TestPermissionsOfEveryAPI verifies that at
// every version. For keys from 10000 on, Authorizer.WithKctlAuthorization enforces the permission
// on the cluster. A comment in the table applies to the row below it.
var permissions = map[int16]apiPermissions{
	0: {"Produce", permissionSet{acl.Topic: acl.Write, acl.TransactionalID: acl.Write}},
	1: {"Fetch", permissionSet{acl.Topic: acl.Read}},
	2: {"ListOffsets", permissionSet{acl.Topic: acl.Describe}},
	// Auto-creating a topic needs the same permission as CreateTopics.
	3: {"Metadata", permissionSet{acl.Topic: acl.Describe}},
	8: {"OffsetCommit", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	9: {"OffsetFetch", permissionSet{acl.Group: acl.Describe, acl.Topic: acl.Describe}},
	// Other key types need Describe on the transactional id, or ClusterAction.
	10: {"FindCoordinator", permissionSet{acl.Group: acl.Describe}},
	11: {"JoinGroup", permissionSet{acl.Group: acl.Read}},
	12: {"Heartbeat", permissionSet{acl.Group: acl.Read}},
	13: {"LeaveGroup", permissionSet{acl.Group: acl.Read}},
	14: {"SyncGroup", permissionSet{acl.Group: acl.Read}},
	15: {"DescribeGroups", permissionSet{acl.Group: acl.Describe}},
	// Lists the groups that the caller may describe, or all with Describe on the cluster.
	16: {"ListGroups", nil},
	17: {"SaslHandshake", nil},
	// Create on the cluster is accepted instead.
	19: {"CreateTopics", permissionSet{acl.Topic: acl.Create}},
	20: {"DeleteTopics", permissionSet{acl.Topic: acl.Delete}},
	21: {"DeleteRecords", permissionSet{acl.Topic: acl.Delete}},
	// Without a transactional id it needs IdempotentWrite, or Write on any topic.
	22: {"InitProducerId", permissionSet{acl.TransactionalID: acl.Write}},
	// ClusterAction is accepted instead.
	23: {"OffsetForLeaderEpoch", permissionSet{acl.Topic: acl.Describe}},
	// From version 4 on it needs ClusterAction instead.
	24: {"AddPartitionsToTxn", permissionSet{acl.TransactionalID: acl.Write, acl.Topic: acl.Write}},
	25: {"AddOffsetsToTxn", permissionSet{acl.TransactionalID: acl.Write, acl.Group: acl.Read}},
	26: {"EndTxn", permissionSet{acl.TransactionalID: acl.Write}},
	// ClusterAction is accepted instead.
	27: {"WriteTxnMarkers", permissionSet{acl.Cluster: acl.Alter}},
	28: {"TxnOffsetCommit", permissionSet{acl.TransactionalID: acl.Write, acl.Group: acl.Read, acl.Topic: acl.Read}},
	29: {"DescribeAcls", permissionSet{acl.Cluster: acl.Describe}},
	30: {"CreateAcls", permissionSet{acl.Cluster: acl.Alter}},
	31: {"DeleteAcls", permissionSet{acl.Cluster: acl.Alter}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster.
	32: {"DescribeConfigs", permissionSet{acl.Topic: acl.DescribeConfigs}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster. Configuring a dead-letter topic also needs Write on that topic.
	33: {"AlterConfigs", permissionSet{acl.Topic: acl.AlterConfigs}},
	34: {"AlterReplicaLogDirs", permissionSet{acl.Cluster: acl.Alter}},
	35: {"DescribeLogDirs", permissionSet{acl.Cluster: acl.Describe}},
	36: {"SaslAuthenticate", nil},
	37: {"CreatePartitions", permissionSet{acl.Topic: acl.Alter}},
	// A token for another owner needs CreateTokens on that user.
	38: {"CreateDelegationToken", nil},
	// Only the token's owner and renewers may renew it.
	39: {"RenewDelegationToken", nil},
	// The token's owner and renewers may expire it. Others need Alter on the cluster.
	40: {"ExpireDelegationToken", nil},
	// Lists the caller's own tokens. Other tokens need Describe or DescribeTokens.
	41: {"DescribeDelegationToken", nil},
	42: {"DeleteGroups", permissionSet{acl.Group: acl.Delete}},
	43: {"ElectLeaders", permissionSet{acl.Cluster: acl.Alter}},
	// For the settings of a group or a broker, the operation is checked on the group or the
	// cluster. Configuring a dead-letter topic also needs Write on that topic.
	44: {"IncrementalAlterConfigs", permissionSet{acl.Topic: acl.AlterConfigs}},
	45: {"AlterPartitionReassignments", permissionSet{acl.Cluster: acl.Alter}},
	46: {"ListPartitionReassignments", permissionSet{acl.Cluster: acl.Describe}},
	47: {"OffsetDelete", permissionSet{acl.Group: acl.Delete, acl.Topic: acl.Read}},
	48: {"DescribeClientQuotas", permissionSet{acl.Cluster: acl.DescribeConfigs}},
	49: {"AlterClientQuotas", permissionSet{acl.Cluster: acl.AlterConfigs}},
	50: {"DescribeUserScramCredentials", permissionSet{acl.Cluster: acl.Describe}},
	51: {"AlterUserScramCredentials", permissionSet{acl.Cluster: acl.Alter}},
	55: {"DescribeQuorum", permissionSet{acl.Cluster: acl.Describe}},
	57: {"UpdateFeatures", permissionSet{acl.Cluster: acl.Alter}},
	60: {"DescribeCluster", nil},
	61: {"DescribeProducers", permissionSet{acl.Topic: acl.Read}},
	64: {"UnregisterBroker", permissionSet{acl.Cluster: acl.Alter}},
	65: {"DescribeTransactions", permissionSet{acl.TransactionalID: acl.Describe}},
	// Lists the transactional ids that the caller may describe.
	66: {"ListTransactions", nil},
	68: {"ConsumerGroupHeartbeat", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the assigned topics.
	69: {"ConsumerGroupDescribe", permissionSet{acl.Group: acl.Describe}},
	71: {"GetTelemetrySubscriptions", nil},
	72: {"PushTelemetry", nil},
	74: {"ListConfigResources", permissionSet{acl.Cluster: acl.DescribeConfigs}},
	75: {"DescribeTopicPartitions", permissionSet{acl.Topic: acl.Describe}},
	76: {"ShareGroupHeartbeat", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the assigned topics.
	77: {"ShareGroupDescribe", permissionSet{acl.Group: acl.Describe}},
	78: {"ShareFetch", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	79: {"ShareAcknowledge", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	83: {"InitializeShareGroupState", permissionSet{acl.Cluster: acl.ClusterAction}},
	84: {"ReadShareGroupState", permissionSet{acl.Cluster: acl.ClusterAction}},
	85: {"WriteShareGroupState", permissionSet{acl.Cluster: acl.ClusterAction}},
	86: {"DeleteShareGroupState", permissionSet{acl.Cluster: acl.ClusterAction}},
	87: {"ReadShareGroupStateSummary", permissionSet{acl.Cluster: acl.ClusterAction}},
	// Creating internal topics needs the same permission as CreateTopics.
	88: {"StreamsGroupHeartbeat", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Describe}},
	// It also needs Describe on the topology's topics.
	89: {"StreamsGroupDescribe", permissionSet{acl.Group: acl.Describe}},
	90: {"DescribeShareGroupOffsets", permissionSet{acl.Group: acl.Describe, acl.Topic: acl.Describe}},
	91: {"AlterShareGroupOffsets", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	92: {"DeleteShareGroupOffsets", permissionSet{acl.Group: acl.Delete, acl.Topic: acl.Read}},
	93: {"StreamsGroupTopologyDescriptionUpdate", permissionSet{acl.Group: acl.Read}},

	10000: {"KarstDescribeCluster", permissionSet{acl.Cluster: acl.Describe}},
	10001: {"KarstDescribeNode", permissionSet{acl.Cluster: acl.Describe}},
	10002: {"KarstDrain", permissionSet{acl.Cluster: acl.Alter}},
	10003: {"KarstDecommission", permissionSet{acl.Cluster: acl.Alter}},
	10004: {"KarstRemove", permissionSet{acl.Cluster: acl.Alter}},
	10005: {"KarstTransferRaft", permissionSet{acl.Cluster: acl.Alter}},
	10006: {"KarstDescribeLogs", permissionSet{acl.Cluster: acl.Describe}},
	10010: {"KarstStartMoves", permissionSet{acl.Cluster: acl.Alter}},
	10011: {"KarstDescribeBalance", permissionSet{acl.Cluster: acl.Describe}},
	10012: {"KarstPrune", permissionSet{acl.Cluster: acl.Alter}},
	10013: {"KarstDismissLosses", permissionSet{acl.Cluster: acl.Alter}},
	10020: {"KarstDescribeGroups", permissionSet{acl.Group: acl.Describe}},
	10085: {"KarstDismissGroupLosses", permissionSet{acl.Cluster: acl.Describe}},
	10086: {"KarstResetGroup", permissionSet{acl.Group: acl.Read, acl.Topic: acl.Read}},
	// The handlers of these three enforce their rows. The list has the topics that the caller may describe.
	10087: {"KarstListDeleted", nil},
	// It also needs the same permission as CreateTopics on the new name.
	10088: {"KarstUndelete", permissionSet{acl.Topic: acl.Read}},
	10089: {"KarstPurge", permissionSet{acl.Topic: acl.Delete}},
	10030: {"KarstCheckAcl", permissionSet{acl.Cluster: acl.Describe}},
	10031: {"KarstCheckPassword", permissionSet{acl.Cluster: acl.Alter}},
	// These two report only the groups and topics that the caller may describe.
	10044: {"KarstGroupLags", nil},
	10045: {"KarstDescribeTopics", nil},
	10050: {"KarstRevoke", permissionSet{acl.Cluster: acl.Alter}},
	10090: {"KarstListEvents", permissionSet{acl.Cluster: acl.Describe}},
	10060: {"KarstDescribeMirrors", permissionSet{acl.Cluster: acl.Describe}},
	10061: {"KarstCreateMirror", permissionSet{acl.Cluster: acl.Alter}},
	10062: {"KarstChangeMirror", permissionSet{acl.Cluster: acl.Alter}},
	10063: {"KarstMirrorBack", permissionSet{acl.Cluster: acl.Alter}},
	10064: {"KarstMirrorOrigins", permissionSet{acl.Cluster: acl.Describe}},
	10065: {"KarstCompareMirror", permissionSet{acl.Cluster: acl.Describe}},
	10070: {"KarstDescribeArchive", permissionSet{acl.Cluster: acl.Describe}},
	10071: {"KarstCheckStore", permissionSet{acl.Cluster: acl.Alter}},
	10072: {"KarstClaimStore", permissionSet{acl.Cluster: acl.Alter}},
	10073: {"KarstListBackups", permissionSet{acl.Cluster: acl.Describe}},
	10074: {"KarstCreateBackup", permissionSet{acl.Cluster: acl.Alter}},
	10075: {"KarstVerifyBackup", permissionSet{acl.Cluster: acl.Alter}},
	10076: {"KarstDeleteBackup", permissionSet{acl.Cluster: acl.Alter}},
	10077: {"KarstStartRestore", permissionSet{acl.Cluster: acl.Alter}},
	10078: {"KarstCancelRestore", permissionSet{acl.Cluster: acl.Alter}},
	// Reports only the topics that the caller may describe. Other users' clients need Describe on
	// the cluster.
	10095: {"KarstDescribeWriters", nil},
	10096: {"KarstDescribeSegments", permissionSet{acl.Cluster: acl.Describe}},
	// The registry checks permissions on the topics of the subjects.
	10080: {"KarstSchemas", nil},
	10081: {"KarstNotifyTest", permissionSet{acl.Cluster: acl.Alter}},
}

// mustHavePermissions returns the permissions of an API that is being registered. It panics if the
// table has no row for the API.
func mustHavePermissions(key int16) permissionSet {
	row, ok := permissions[key]
	if !ok {
		panic(fmt.Sprintf("broker: API %d has no row in the permissions table", key))
	}
	return row.needs
}

// AuditNameOfAPI converts an API's label in the metrics into its name in the audit log. The two
// differ for kctl's own requests, whose labels are numbers.
func AuditNameOfAPI(label string) string {
	key, err := strconv.ParseInt(strings.TrimPrefix(label, "Private"), 10, 16)
	if err != nil {
		return label
	}
	return cmp.Or(permissions[int16(key)].name, label)
}
