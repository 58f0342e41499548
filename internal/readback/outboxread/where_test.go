package outboxread

import (
	"strings"
	"testing"
)

func TestCheckWhere(t *testing.T) {
	for _, text := range []string{
		"TRUE", "id IN (1, 2) -- two)", `note = 'a;b) into \' lock'`, "`lock` = 1", "SUBSTRING(a FROM 1 FOR 2) = 'ab'",
	} {
		if err := CheckWhere(text); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
	for _, text := range []string{
		" ", "1; DELETE FROM t", "1) OR (1", "(1", "a = 'b", "1 /* open", "id IN (SELECT 1 INTO @a)", "1 /*!50000 +1 */",
		"1 /*M! +1 */", "id IN (SELECT id FROM t FOR SHARE)", "`get_lock`('a', 0)", strings.Repeat("1", maxWhereBytes+1),
	} {
		if CheckWhere(text) == nil {
			t.Errorf("%.40q was accepted", text)
		}
	}
}
