/**
 * The API reference, docs/api/, written from the docstrings of what the package exports. TypeDoc reads them, and its
 * plugin writes Markdown; here is only what is left out, and the chapters. Run as a program it writes the pages;
 * test/documentation.test.ts says when that was forgotten.
 */
import path from 'node:path'
import {
  Application,
  Comment,
  CommentTag,
  Converter,
  ReflectionKind,
  type DeclarationReflection,
  type LiteralType,
  type Reflection,
  type TypeDocOptions,
} from 'typedoc'
import { MarkdownTheme, type MarkdownPageEvent, type PluginOptions } from 'typedoc-plugin-markdown'
import { appOptions, clientOptions } from '../../lib/options.js'
import { amount, projectRoot } from './readme-tables.js'

export const apiFolder = path.join(projectRoot, 'docs', 'api')

/** Of the page about `dqlite`, by the file of lib/ that a thing comes from. Within them the order is that of lib/index.ts. */
const chapters: readonly (readonly [title: string, files: RegExp])[] = [
  ['App', /^app\//],
  ['Databases', /^(client\/|codec\/(?!node-metrics)|index)/],
  ['Nodes', /^(node\/(?!inspection)|options|network|raft)/],
  ['Monitoring', /^(codec\/node-metrics|channels|logger)/],
  ['Errors', /^errors/],
  ['Data directories', /^(node\/inspection|storage)/],
]

/** Long unions, of which the compiler has forgotten the name, by their first member. */
const namesOfUnions: Readonly<Record<string, string>> = {
  SQLITE_ERROR: '[`ErrorCode`](#errorcode)',
  heartbeatMs: '*keyof* [`NodeLimits`](#nodelimits)',
}

type Context = ReturnType<MarkdownTheme['getRenderContext']>

/** A signature says all types once; by default there is a table of them below it, too. */
class CompactTheme extends MarkdownTheme {
  override getRenderContext(page: MarkdownPageEvent<Reflection>): Context {
    const context = super.getRenderContext(page)
    const { partials } = context
    const { unionType } = partials
    const nothing = (): string => ''
    const compact: Partial<Omit<Context['partials'], 'constructor'>> = {
      signatureReturns: nothing,
      inheritance: nothing,
      hierarchy: nothing,
      sources: nothing,
      accessor: ({ getSignature }) =>
        [
          partials.signatureTitle(getSignature!, { accessor: 'get' }),
          getSignature!.comment ? partials.comment(getSignature!.comment) : '',
        ].join('\n\n'),
      unionType: (model) => namesOfUnions[(model.types[0] as LiteralType).value as string] ?? unionType(model),
    }
    Object.assign(partials, compact)
    return context
  }
}

const options: TypeDocOptions & PluginOptions = {
  entryPoints: [
    'index',
    'adapters/kysely',
    'adapters/drizzle',
    'adapters/knex',
    'adapters/prisma',
    'adapters/typeorm',
    'monitoring/prometheus',
    'monitoring/opentelemetry',
  ].map((name) => path.join(projectRoot, 'lib', `${name}.ts`)),
  tsconfig: path.join(projectRoot, 'tsconfig.json'),
  plugin: ['typedoc-plugin-markdown'],
  logLevel: 'Warn',
  skipErrorChecking: true, // the compiler has done it
  readme: 'none',
  router: 'module',
  disableGit: true,
  sourceLinkTemplate: '{path}',
  excludePrivate: true,
  excludeProtected: true,
  excludeInternal: true,
  excludeExternals: true,
  sort: [],
  categorizeByGroup: false,
  categoryOrder: chapters.map(([title]) => title),
  hidePageHeader: true,
  hideBreadcrumbs: true,
  useHTMLAnchors: true, // what it takes for the anchors of headings is not always what they are
  parametersFormat: 'none',
  expandParameters: true,
  expandObjects: true,
  interfacePropertiesFormat: 'table',
  classPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  typeDeclarationVisibility: 'compact',
  tableColumnSettings: {
    hideDefaults: true,
    hideInherited: true,
    hideModifiers: true,
    hideOverrides: true,
    hideSources: true,
  },
}

/** What lib/options.ts says of a number is its docstring. */
function describeLimits(properties: readonly DeclarationReflection[]): void {
  const known: Readonly<Record<string, { default: number; unit: string; text: string }>> = {
    ...clientOptions,
    ...appOptions,
  }
  for (const property of properties) {
    const option = known[property.name]
    if (option === undefined || property.hasComment() || property.parent?.name.endsWith('Options') !== true) continue
    property.comment = new Comment([
      { kind: 'text', text: `${option.text} Default ${amount(option.default, option.unit)}.` },
    ])
  }
}

function addChapters(things: readonly DeclarationReflection[]): void {
  for (const thing of things) {
    const file = thing.sources?.[0]?.fileName ?? ''
    const title = chapters.find(([, files]) => files.test(file))?.[0]
    if (title === undefined) continue
    thing.comment ??= new Comment()
    thing.comment.blockTags.push(new CommentTag('@category', [{ kind: 'text', text: title }]))
  }
}

/** Writes the pages into this folder, and deletes what else is in it. */
export async function writeApiReference(folder: string): Promise<void> {
  const app = await Application.bootstrapWithPlugins({ ...options, out: folder })
  // Of all that tsconfig.json names, the compiler need only read what the entry points lead to.
  app.options.setCompilerOptions(options.entryPoints!, app.options.getCompilerOptions(app.logger), undefined)
  app.renderer.defineTheme('compact', CompactTheme)
  app.options.setValue('theme', 'compact')
  app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => {
    for (const module of project.getReflectionsByKind(ReflectionKind.Module))
      addChapters((module as DeclarationReflection).children ?? [])
    describeLimits(project.getReflectionsByKind(ReflectionKind.Property) as DeclarationReflection[])
    for (const parameter of project.getReflectionsByKind(ReflectionKind.Parameter))
      if (parameter.name === '__namedParameters') parameter.name = 'options'
  })
  const project = await app.convert()
  if (project === undefined || app.logger.hasErrors()) throw new Error('TypeDoc cannot read the sources')
  await app.generateOutputs(project)
}

if (import.meta.main) await writeApiReference(apiFolder)
