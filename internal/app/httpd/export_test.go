package httpd

import "net/http"

// Handler returns the server's routes, so that a test can choose where a request comes from.
func (s *Server) Handler() http.Handler { return s.http.Handler }
