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
  #given: Given[] = []

  /** Just before it gets what its insert has generated. */
  note({ generatedColumns }: EntityMetadata, entity: ObjectLiteral): void {
    for (const column of generatedColumns) {
      const before: unknown = column.getEntityValue(entity)
      if (column.generationStrategy === 'increment' && (before === undefined || before === null))
        this.#given.push({ entity: new WeakRef(entity), column, before })
    }
  }

  takeBack(): void {
    for (const { entity, column, before } of this.#given) {
      const kept = entity.deref()
      if (kept !== undefined) column.setEntityValue(kept, before)
    }
    this.forget()
  }

  forget(): void {
    this.#given = []
  }
}
