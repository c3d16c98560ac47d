// SQLite, with a few things that it does not offer. One translation unit: its parts use what is static in SQLite, and in those before.

#include "hooks.h"

#include "sqlite3.c"
#undef sqlite3BtreeCommit
#undef getenv

#include "additions.h"

#include "host.c"
#include "schemas.c"
#include "bounds.c"
#include "expressions.c"
#include "state.c"
#include "journals.c"
#include "temporary_files.c"
#include "programs.c"
#include "short_values.c"
#include "inner_statements.c"
#include "modules.c"
#include "damaged_indexes.c"
#include "commits.c"
#ifdef SQLITE_DEBUG
#include "assertions.c"
#endif
