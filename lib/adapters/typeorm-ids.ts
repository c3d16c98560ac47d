/**
 * The ids that entities have got from the inserts of one transaction. If that is lost SQLite gives them to other rows, also with
 * AUTOINCREMENT, and a second `save` of such an entity would overwrite one. Does not know how the transaction ends.
 */
import type { EntityMetadata, ObjectLiteral } from 'typeorm'

interface Given {
  /** A long transaction inserts more than its program keeps. */
  readonly entity: WeakRef<ObjectLiteral>
  readonly column: EntityMetadata['columns'][number]
  readonly before: null | undefined
}

export class GivenIds {
  readonly #given: Given[] = []
  #isLost = false

  /** `merge` gives the entity what its insert has generated; behind a subscriber that may be when the transaction is lost. */
  give({ generatedColumns }: EntityMetadata, entity: ObjectLiteral, merge: () => void): void {
    for (const column of generatedColumns) {
      const before: unknown = column.getEntityValue(entity)
      if (column.generationStrategy !== 'uuid' && (before === undefined || before === null))
        this.#given.push({ entity: new WeakRef(entity), column, before })
    }
    merge()
    if (this.#isLost) this.takeBack()
  }

  takeBack(): void {
    this.#isLost = true
    for (const { entity, column, before } of this.#given.splice(0)) {
      const kept = entity.deref()
      if (kept !== undefined) column.setEntityValue(kept, before)
    }
  }
}
