package mysqlstore

import "time"

// SetMoveInterval replaces mysqlconn.MoveInterval. It is called before the store connects.
func SetMoveInterval(s *Store, d time.Duration) { s.moveInterval = d }
