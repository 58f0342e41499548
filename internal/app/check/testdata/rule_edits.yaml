# Ten edits of a rule, and what check must print for each. An edit replaces settings of the stored rule.
#
# The table has the rows 1 to 12. Row N has the aggregate_type "order", the aggregate_id N and the payload {"n":N}. Its
# event_type is Placed if N is odd, and otherwise Paid. Its tenant is "acme", except that row 12 has NULL. The topic has
# six partitions. The expected partitions come from a separate implementation of murmur2.
stored:
  headers: [{name: tenant, value: "{tenant}"}]
edits:
  - name: a longer key
    edit: {key: "{aggregate_type}-{aggregate_id}"}
    want:
      - 'warning: the edit changes the key of 12 of 12 recent rows; for row 1, "1" would become "order-1"'
      - 'warning: the edit moves 11 of 12 recent rows to another partition; row 1 would move from partition 3 to partition 4'
  - name: another topic
    edit: {topic: "shop.{aggregate_type}"}
    want:
      - 'warning: the edit changes the topic of 12 of 12 recent rows; for row 1, outbox.event.order would become shop.order'
  - name: a partition key
    edit: {partition_key: "{aggregate_type}-{aggregate_id}"}
    want:
      - 'warning: the edit moves 11 of 12 recent rows to another partition; row 1 would move from partition 3 to partition 4'
  - name: a renamed header
    edit: {headers: [{name: customer, value: "{tenant}"}]}
    want:
      - 'warning: the edit removes headers from 12 of 12 recent rows; row 1 would lose "tenant"'
      - 'ok: the edit adds headers to 12 of 12 recent rows; row 1 would get "customer"'
  - name: a condition that ignores rows
    edit: {when: {event_type: [Placed]}, otherwise: ignore}
    want:
      - 'warning: the edit makes the relay ignore 6 of 12 recent rows; row 2 would not be published'
  - name: a condition that leaves rows without a rule
    edit: {when_not: {aggregate_id: ["7"]}}
    want:
      - 'warning: the edit turns 1 of 12 recent rows into poison rows; for row 7, no rule of the table matches the row'
  - name: a wrapped value
    edit: {value: "[{payload}]"}
    want:
      - 'warning: the edit changes the value of 12 of 12 recent rows; for row 1, a value of 7 bytes would become a value of 9 bytes'
  - name: the defaults spelled out
    edit: {topic: "outbox.event.{aggregate_type}", key: "{aggregate_id}", value: "{payload}"}
    want: ['ok: the edit changes no record of 12 recent rows']
  - name: filters that change nothing
    edit: {topic: "outbox.event.{aggregate_type|topic|lower}"}
    want: ['ok: the edit changes no record of 12 recent rows']
  - name: a condition that every row meets
    edit: {when: {event_type: [Placed, Paid]}}
    want: ['ok: the edit changes no record of 12 recent rows']
