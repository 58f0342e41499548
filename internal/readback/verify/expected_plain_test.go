package verify_test

import "testing"

//tier:long
func TestPaddedNumbersArePublishedAndFoundInEveryWay(t *testing.T) {
	t.Parallel()
	const first, second = "00001=12345.67", "00002=2.50"
	for name, source := range map[string]string{"binlog": "", "poll": ", mode: poll"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSystem(t, setup{
				source: source, rule: `topic: $TOPIC, key: "{id}", value: "{price}", after_publish: {action: mark}`,
			})
			s.sql("ALTER TABLE outbox MODIFY id INT(5) ZEROFILL AUTO_INCREMENT, ADD price FLOAT(10,2)",
				"INSERT INTO outbox (id, price) VALUES (1, 12345.67)")
			s.run(0, "run", "--until-caught-up", "--set=source.start=snapshot")
			s.sql("INSERT INTO outbox (id, price) VALUES (2, 2.5)")
			s.relayUntilMarked()
			s.equal("the records", s.contents(s.topic), first+" "+second)

			s.verify(0, "2 delivered", "--strict")
			s.verify(0, "1 delivered", "--ids", "00002")
			s.prints(0, "delivered", "trace", "00002")
			s.prints(0, "delivered", "trace", "2")

			s.run(0, "replay", "--ids", "2", "--yes")
			s.equal("the records", s.contents(s.topic), first+" "+second+" "+second)
		})
	}
}
