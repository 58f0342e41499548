package scaffold

import (
	"context"
	"fmt"
	"slices"

	"outbox-relay/config"
	"outbox-relay/internal/mysql/mysqlconn"
	"outbox-relay/internal/mysql/mysqlsession"
	"outbox-relay/internal/mysql/servercheck"
)

// readServer compares the source with the server's settings.
func (p *Proposal) readServer(ctx context.Context, c *mysqlconn.Conn) error {
	rows, err := c.Rows(ctx, statementTimeout, "SHOW GLOBAL VARIABLES WHERE Variable_name IN "+
		"('version', 'log_bin', 'binlog_format', 'binlog_row_image', 'gtid_mode', 'lower_case_table_names')")
	if err != nil {
		return fmt.Errorf("reading the server's settings: %w", err)
	}
	server := map[string]string{}
	for _, row := range rows {
		server[row[0]] = row[1]
	}

	p.foldCase = server["lower_case_table_names"] != "0"
	p.rowImage = server[servercheck.RowImage]
	if p.options.Production {
		p.requireBinlog(server)
	} else {
		p.chooseSource(server)
	}
	return nil
}

// chooseSource makes do with the server as it is.
func (p *Proposal) chooseSource(server map[string]string) {
	setting, _ := binlogObstacle(server)
	switch s := &p.Config.Source; {
	case s.Polls():
	case s.Mode == "" && setting != "":
		s.Mode = config.ModePoll
		p.note("source.mode", "Reading the binlog needs log_bin=ON and binlog_format=ROW.")
		p.Notices = append(p.Notices, "the relay will poll instead of reading the binlog, because the server has "+setting)
	case s.Position == "" && lacksGTIDs(server):
		s.Position = config.PositionFile
		p.note("source.position", "The server has no GTIDs, so the relay cannot follow a failover.")
	}
}

// requireBinlog asks for the settings that the recommended setup needs, unless the user has chosen to do without them.
func (p *Proposal) requireBinlog(server map[string]string) {
	if p.Config.Source.Polls() {
		return
	}

	if setting, remedy := binlogObstacle(server); setting != "" {
		p.AwaitsServer = true
		p.Steps = append(p.Steps, "the server has "+setting+", so the relay cannot read rows from its binlog: "+remedy+
			". Then run init again. To poll the table instead, add --set source.mode=poll")
	}
	if p.Config.Source.Position != config.PositionFile && lacksGTIDs(server) {
		p.AwaitsServer = true
		p.Steps = append(p.Steps, "the server has gtid_mode="+server[servercheck.GTIDMode]+
			", so a failover of MySQL would halt the relay: "+servercheck.EnableGTIDs()+
			". Then run init again. To do without GTIDs, add --set source.position=file")
	}
}

// binlogObstacle returns the setting that keeps rows out of the binlog, or "" if there is none.
func binlogObstacle(server map[string]string) (setting, remedy string) {
	switch format := server[servercheck.Format]; {
	case server[servercheck.LogBin] != "ON":
		return "log_bin=OFF", servercheck.EnableBinlog
	case format != "ROW":
		return "binlog_format=" + format,
			servercheck.SetVariable(servercheck.Format, "ROW") + " and reconnect the application"
	}
	return "", ""
}

func lacksGTIDs(server map[string]string) bool {
	return server[servercheck.GTIDMode] != "ON" && !mysqlsession.IsMariaDB(server["version"])
}

// requireRowImage asks for full row images if a rule reads a column that the binlog may lack.
func (p *Proposal) requireRowImage() {
	for _, t := range p.tables {
		_, binding, err := t.bind(t.columns)
		if err != nil { // another step says so
			continue
		}

		if at := slices.IndexFunc(t.omittable, binding.Reads); at >= 0 {
			p.ask(t, "the server has binlog_row_image=%s, so an INSERT that leaves out %s would halt the relay: "+
				"%s and reconnect the application. Then run init again",
				p.rowImage, t.columns[t.omittable[at]].Name, servercheck.SetVariable(servercheck.RowImage, "FULL"))
			return
		}
	}
}
