package scaffold

import (
	"strings"
	"testing"

	"outbox-relay/config"
)

func TestProductionNamesTheSettingInsteadOfMakingDo(t *testing.T) {
	for _, c := range []struct{ settings, mode, position, step string }{ // log_bin, binlog_format, gtid_mode, version
		{"ON ROW ON 8.4.2", "", "", ""},
		{"ON ROW OFF 11.4-MariaDB", "", "", ""},
		{"OFF ROW ON 8.4.2", "", "", "log_bin=OFF"},
		{"ON MIXED ON 8.4.2", "", "", "binlog_format=MIXED"},
		{"ON MIXED ON 8.4.2", config.ModeBinlog, "", "binlog_format=MIXED"},
		{"ON MIXED OFF 8.4.2", config.ModePoll, "", ""},
		{"ON ROW OFF_PERMISSIVE 8.4.2", "", "", "gtid_mode=OFF_PERMISSIVE"},
		{"ON ROW OFF 8.4.2", "", config.PositionFile, ""},
	} {
		s := strings.Fields(c.settings)
		p := new(Proposal)
		source := &p.Config.Source
		source.Mode, source.Position = c.mode, c.position
		p.requireBinlog(map[string]string{"log_bin": s[0], "binlog_format": s[1], "gtid_mode": s[2], "version": s[3]})

		wantLine(t, p.Steps, c.step)
		if source.Mode != c.mode || source.Position != c.position || p.AwaitsServer != (c.step != "") {
			t.Errorf("%+v: mode %q, position %q, waiting %t", c, source.Mode, source.Position, p.AwaitsServer)
		}
	}
}

func TestProductionNeedsFullImagesOnlyForAColumnThatIsRead(t *testing.T) {
	for omittable, step := range map[int]string{3: "leaves out headers", 4: ""} {
		outbox := newTable("a.outbox", "id serial, topic char, payload json, headers json, remark int")
		outbox.omittable = []int{omittable}
		p := propose(t, config.ModeBinlog, "", outbox)
		p.ForProduction(chosen(), false)
		wantLine(t, p.Steps, step)
	}
}
