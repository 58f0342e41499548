package servercheck

import (
	"cmp"
	"fmt"
	"strings"
)

// MariaDB is what decides whether a MariaDB server's binlog can be read, and where its positions are valid.
type MariaDB struct {
	// Node names a Galera node; it is empty for any other server. The nodes of a cluster may share one server_id.
	Node string
	// SharesGTIDs says that the node logs the cluster's transactions under the same GTIDs as its peers do.
	SharesGTIDs bool
	// BinlogEngine is the storage engine that holds the binlog; empty for plain files.
	BinlogEngine string
}

// ShareGTIDs is the remedy for a Galera cluster whose nodes number their transactions separately.
const ShareGTIDs = "set wsrep_gtid_mode=ON and one wsrep_gtid_domain_id on all nodes, " +
	"and give each node its own gtid_domain_id, different from that one"

// InspectMariaDB reads the settings of a MariaDB server.
func InspectMariaDB(query Query) (MariaDB, error) {
	vars, err := readVariables(query)
	return vars.describeMariaDB(), err
}

func (v variables) describeMariaDB() MariaDB {
	m := MariaDB{BinlogEngine: v["binlog_storage_engine"]}
	if v.mariaDB() && v["wsrep_on"] == on {
		m.Node = v["wsrep_node_name"] + ":" + v["port"]
		// A node's local transactions, such as writes to Aria tables, take numbers from gtid_domain_id.
		m.SharesGTIDs = v["wsrep_gtid_mode"] == on && v["wsrep_gtid_domain_id"] != v["gtid_domain_id"]
	}
	return m
}

// checkGalera reports what keeps the writes of other nodes out of this node's binlog.
func (r *Report) checkGalera(query Query) error {
	if !r.Galera() {
		return nil
	}
	rows, err := query("SHOW GLOBAL STATUS WHERE Variable_name IN " +
		"('wsrep_ready', 'wsrep_cluster_status', 'wsrep_local_state_comment', 'wsrep_local_recv_queue')")
	if err != nil {
		return fmt.Errorf("reading the Galera state: %w", err)
	}
	status := variables{}
	for _, row := range rows {
		status[strings.ToLower(row["Variable_name"])] = row["Value"]
	}
	// Other nodes take writes too, so Options.Primary excuses none of this.
	const otherNode = "add a synced node to source.address, or "
	cluster, state := status["wsrep_cluster_status"], status["wsrep_local_state_comment"]
	switch {
	case status["wsrep_ready"] == off || cmp.Or(cluster, "Primary") != "Primary":
		r.add(Stale, "replication", fmt.Sprintf("the Galera node is cut off from its cluster "+
			"(wsrep_cluster_status=%s, wsrep_ready=%s)", cluster, status["wsrep_ready"]), otherNode+"let this one rejoin")
		r.applying = true
	case cmp.Or(state, "Synced") != "Synced":
		r.add(Stale, "replication", "the Galera node is "+state+", so it may lag without limit",
			otherNode+"wait for its state transfer or backup to end, and set wsrep_desync=OFF")
		r.applying = true
	default:
		r.applying = status.number("wsrep_local_recv_queue") > 0
	}
	if forced := r.vars["wsrep_forced_binlog_format"]; forced == "STATEMENT" || forced == "MIXED" {
		r.add(Unusable, Format, "wsrep_forced_binlog_format="+forced+": the binlog may hold statements instead of rows",
			SetVariable("wsrep_forced_binlog_format", "NONE"), "SET PERSIST wsrep_forced_binlog_format = 'NONE';")
	}
	if m := r.vars.describeMariaDB(); m.Node != "" && !m.SharesGTIDs {
		r.add(Advice, "wsrep_gtid_mode", "this Galera node numbers its transactions independently of the others, "+
			"so the relay cannot move between it and another node", ShareGTIDs)
	}
	r.Findings = append(r.Findings, r.replicationFilters([]channel{r.vars.galeraChannel()})...)
	return nil
}

// galeraChannel returns the filters of MariaDB's Galera applier, which obeys the global replicate_* variables.
func (v variables) galeraChannel() channel {
	c := channel{"Replica_SQL_Running": "Yes"}
	for _, rule := range []string{"Do_DB", "Ignore_DB", "Do_Table", "Ignore_Table", "Wild_Do_Table", "Wild_Ignore_Table"} {
		c["Replicate_"+rule] = v["replicate_"+strings.ToLower(rule)]
	}
	return c
}

// checkMariaDBFilters reports a replica that drops whole transactions: any of them may have outbox rows.
func (r *Report) checkMariaDBFilters(c channel) {
	var what string
	switch {
	case !r.vars.mariaDB():
		return
	case c["Replicate_Do_Domain_Ids"]+c["Replicate_Ignore_Domain_Ids"] != "":
		what = "GTID domains (DO_DOMAIN_IDS or IGNORE_DOMAIN_IDS)"
	case c["Replicate_Ignore_Server_Ids"] != "":
		what = "servers (IGNORE_SERVER_IDS)"
	case strings.HasPrefix(r.vars["replicate_events_marked_for_skip"], "FILTER"):
		what = "writes under skip_replication (replicate_events_marked_for_skip)"
	default:
		return
	}
	r.add(r.unlessPrimary(Stale), "replication", "the replica filters "+what+", so outbox rows may be missing from it",
		usePrimary+r.ifPrimary())
}
