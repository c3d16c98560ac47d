// See page_caches.h.
#include "page_caches.h"

#include "connection.h"

namespace engine {

void PageCaches::NoteUse(Connection* connection) {
  if (connection->CacheBytes() <= kSmallBytes) return Forget(connection);
  const auto [place, is_new] = places_.try_emplace(connection);
  if (is_new) place->second = large_.insert(large_.end(), connection);
  else large_.splice(large_.end(), large_, place->second);
  if (large_.size() <= kLargeMax) return;
  Connection* const oldest = large_.front();
  Forget(oldest);
  // A busy one comes back with its statement. One with settings may have asked for a cache that takes long to free.
  if (!oldest->is_busy() && !oldest->has_own_state()) oldest->EmptyCache();
}

void PageCaches::Forget(Connection* connection) {
  if (const auto place = places_.extract(connection)) large_.erase(place.mapped());
}

}  // namespace engine
