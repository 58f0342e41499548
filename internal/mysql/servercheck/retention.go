package servercheck

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"outbox-relay/internal/mysql/mysqlsession"

	"outbox-relay/internal/mysql/mysqlconn"
)

// Retention is how long a server keeps a binlog file after closing it.
type Retention struct {
	// Known is false if the server's settings do not say. Age is then 0.
	Known bool
	// Age is 0 for a server that purges as soon as it can.
	Age time.Duration
	// Source is the setting that decides, or the reason why it is unknown.
	Source string
	// SizeLimit is the total size in bytes beyond which binlogs are purged whatever their age; 0 for none.
	SizeLimit int64
	// Denied is set on RDS if the account may not read the setting.
	Denied bool
	// Unless says when the server ignores Age, which its variables do not show. It is empty for most servers.
	Unless string
	// MaxAge is the greatest Age that a managed service accepts; 0 for no limit.
	MaxAge time.Duration

	rds, inDays, noPersist bool
}

// ReadRetention reads the settings that make a server purge binlogs.
func ReadRetention(query Query) (Retention, error) {
	vars, err := readVariables(query)
	if err != nil {
		return Retention{}, err
	}
	return retentionOf(vars, query)
}

// purgingServices purge binlogs by a schedule of their own. Only their domains show it.
var purgingServices = map[string]string{
	".db.ondigitalocean.com": "DigitalOcean", ".vultrdb.com": "Vultr", ".aivencloud.com": "Aiven",
}

// PurgingService returns the name of the service at an address if its Retention cannot be trusted, and otherwise "".
func PurgingService(address string) string {
	for domain, service := range purgingServices {
		if strings.Contains(strings.ToLower(address), domain) {
			return service
		}
	}
	return ""
}

// RecommendedRetention outlasts a weekend.
const RecommendedRetention = 3 * day

// RDSConfiguration is the table in which RDS and Aurora keep the binlog retention.
const RDSConfiguration = "mysql.rds_configuration"

// CheckRetention adds a warning if the server may keep no binlogs at all.
func (r *Report) CheckRetention(query Query) error {
	retention, err := retentionOf(r.vars, query)
	if err != nil {
		return err
	}
	if f := retention.Risk(r.Account); f.Severity != Passed {
		r.Findings = append(r.Findings, f)
	}
	return nil
}

// Risk returns a Warning if the server may keep no binlogs at all. account is quoted for a GRANT.
func (r Retention) Risk(account string) Finding {
	f := Finding{Name: "binlog retention", Severity: Warning}
	switch {
	case r.Denied:
		f.Detail = "RDS keeps no binlogs by default, and the user cannot read the binlog retention"
		f.Remedy = "allow the relay to read that setting"
		f.Commands = []string{"GRANT SELECT ON " + RDSConfiguration + " TO " + account + ";"}
	case r.Known && r.Age == 0:
		remedy, statement := r.Extend(RecommendedRetention)
		f.Detail = "no retention (" + r.Source + "): binlogs can be purged as soon as the relay disconnects"
		f.Remedy, f.Commands = remedy, []string{statement}
	default:
		f.Severity = Passed
	}
	return f
}

func retentionOf(vars variables, query Query) (Retention, error) {
	switch {
	case vars["aurora_version"] != "":
		return rdsRetention(query, maxAuroraRetention)
	case strings.HasPrefix(vars["basedir"], "/rdsdbbin/"):
		return rdsRetention(query, maxRDSRetention)
	}

	r := Retention{SizeLimit: vars.number("binlog_space_limit"), noPersist: !vars.persists()}
	r.inDays = mysqlsession.IsMySQL57(vars["version"])
	seconds, days := vars.number("binlog_expire_logs_seconds"), vars.number("expire_logs_days")
	azure := strings.Contains(vars["version"], "azure") || vars["aad_auth_only"] != "" || vars["azure_server_name"] != ""
	if azure {
		r.Unless = "Azure ignores this setting while accelerated logs are on"
	}
	const external = ": MySQL itself does not purge old binlogs, but a managed service or a scheduled job may do so"
	switch {
	case azure && seconds == 0:
		r.Known = true
		r.Source = "binlog_expire_logs_seconds=0 on Azure"
	case !azure && vars["binlog_expire_logs_auto_purge"] == off:
		r.Source = "binlog_expire_logs_auto_purge=OFF" + external
	case seconds > 0:
		r.Known, r.Age, r.Source = true, time.Duration(seconds)*time.Second, "binlog_expire_logs_seconds"
	case days > 0:
		r.Known, r.Age, r.Source, r.inDays = true, time.Duration(days)*day, "expire_logs_days", true
	case r.inDays:
		r.Source = "expire_logs_days=0" + external
	default:
		r.Source = "binlog_expire_logs_seconds=0" + external
	}
	return r, nil
}

const day = 24 * time.Hour

// The limits of the setting 'binlog retention hours'.
const (
	maxRDSRetention    = 168 * time.Hour
	maxAuroraRetention = 2160 * time.Hour
)

func rdsRetention(query Query, maxAge time.Duration) (Retention, error) {
	rows, err := query("SELECT value FROM " + RDSConfiguration + " WHERE name = 'binlog retention hours'")
	if err != nil && !mysqlconn.Denied(err) && !mysqlconn.HasCode(err, mysqlconn.CodeNoTable) {
		return Retention{}, fmt.Errorf("reading the RDS binlog retention: %w", err)
	}

	r := Retention{rds: true, MaxAge: maxAge, Denied: mysqlconn.Denied(err)}
	if len(rows) == 0 {
		r.Source = "RDS keeps no binlogs by default, and the user cannot read mysql.rds_configuration; " +
			"CALL mysql.rds_show_configuration shows the setting"
		return r, nil
	}

	hours, _ := strconv.Atoi(rows[0]["value"]) // NULL means none
	r.Known, r.Age, r.Source = true, time.Duration(hours)*time.Hour, "binlog retention hours"
	r.MaxAge = max(maxAge, r.Age)
	return r, nil
}

// Extensible reports whether the server can be made to keep binlogs for longer than it does.
func (r Retention) Extensible() bool { return r.MaxAge == 0 || r.Age < r.MaxAge }

// Extend returns the remedy and the statement that make the server keep binlogs for the given time, or for MaxAge.
func (r Retention) Extend(age time.Duration) (remedy, statement string) {
	if r.rds {
		hours := int(max(min(age, r.MaxAge), r.Age).Hours())
		return "raise the RDS binlog retention",
			fmt.Sprintf("CALL mysql.rds_set_configuration('binlog retention hours', %d);", hours)
	}
	name, value := "binlog_expire_logs_seconds", strconv.Itoa(int(age.Seconds()))
	if r.inDays { // the server refuses to have both set
		name, value = "expire_logs_days", strconv.Itoa(int(age/day))
	}
	remedy = SetVariable(name, value)
	if r.Unless != "" {
		remedy += "; " + r.Unless
	}
	return remedy, persist(fmt.Sprintf("SET PERSIST %s = %s;", name, value), !r.noPersist)
}
