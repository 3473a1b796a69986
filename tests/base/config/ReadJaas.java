import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.NoSuchAlgorithmException;
import java.security.URIParameter;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.JaasContext;

/**
 * ReadJaas DIRECTORY COUNT [SECTION...] parses the files 0 to COUNT - 1, and prints one line of JSON for each.
 *
 * <p>A line has the entries of each section with strings in hex, or null for an invalid file. Without sections, each
 * file is a value of sasl.jaas.config.
 */
public class ReadJaas {
    public static void main(String[] args) throws Exception {
        List<String> sections = List.of(args).subList(2, args.length);
        for (int number = 0; number < Integer.parseInt(args[1]); number++) {
            Path path = Path.of(args[0], Integer.toString(number));
            try {
                System.out.println(sections.isEmpty() ? setting(path) : file(path, sections));
            } catch (NoSuchAlgorithmException | IllegalArgumentException | KafkaException invalid) {
                System.out.println("null");
            }
        }
    }

    static List<?> file(Path path, List<String> sections) throws Exception {
        Configuration parsed = Configuration.getInstance("JavaLoginConfig", new URIParameter(path.toUri()));
        return sections.stream()
                .map(parsed::getAppConfigurationEntry)
                .map(entries -> entries == null ? List.of() : encode(List.of(entries)))
                .toList();
    }

    static List<?> setting(Path path) throws Exception {
        var settings = Map.of("sasl.jaas.config", new Password(Files.readString(path)));
        return List.of(encode(JaasContext.loadClientContext(settings).configurationEntries()));
    }

    static List<?> encode(List<AppConfigurationEntry> entries) {
        return entries.stream().map(entry -> List.of(hex(entry.getLoginModuleName()), options(entry))).toList();
    }

    static List<?> options(AppConfigurationEntry entry) {
        return entry.getOptions().entrySet().stream()
                .map(option -> List.of(hex(option.getKey()), hex(option.getValue())))
                .toList();
    }

    static String hex(Object text) {
        if (text == null) {
            throw new IllegalArgumentException("Kafka has taken a symbol for a name");
        }
        return '"' + HexFormat.of().formatHex(text.toString().getBytes(StandardCharsets.UTF_8)) + '"';
    }
}
