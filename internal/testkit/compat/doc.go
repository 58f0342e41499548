// Package compat tests that programs, configurations and stored state of each release still work, and that the newest
// release opens what this version stores. Run it with `make compat`. It builds each release once from the git history,
// so it needs a full clone. The flag -release limits a run to some of them.
//
// Each testdata/checkpoint-vN*.json was encoded by the commit that introduced version N, but v6-servers by cc894eb,
// v7-retired and v8-history by 99215fc, v8-problems by 7a3a734, v8-delayed by ebf2b73 on MySQL 5.7, v8-topics by
// 2c72013 on a broker without topic ids, v8-permits by c2c863f, and v8-limits by dc60254.
// testdata/dead-letters.json was published by ad8ce14. Do not regenerate them.
package compat
